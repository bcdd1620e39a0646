//! A randomized test of the classic lock manager interface. Every call must complete exactly once,
//! conflicting locks must never overlap, and no locks may remain at the end. A failing run prints
//! its seed for reproduction.

use std::collections::BTreeMap;

use rm_core::testing::random::Random;
use rm_dlm::Mode;
use rm_dlm::doc::domain;
use rm_dlm::manager::{
    Call, CallError, Completion, Flags, Follows, Join, LockId, Manager, Notice, Session, Status,
    Unlock,
};

const SEEDS: u64 = 20;
const STEPS: usize = 1_000;
const NAMES: usize = 4;
const LOCKS: usize = 16;

/// The state of a lock as its owner knows it.
#[derive(Clone, Copy, Debug)]
struct Known {
    name: usize,
    /// The weakest mode in which the lock may currently be held.
    holds: Mode,
    /// The requested mode. It is `Some` until the owner reads the request's completion.
    asks: Option<Mode>,
    /// Whether the owner has released the lock and not yet read the completion.
    is_forced: bool,
}

struct Storm {
    session: Session,
    random: Random,
    locks: BTreeMap<LockId, Known>,
}

impl Storm {
    fn ask(&mut self) {
        let (name, mode) = (self.random.index(NAMES), self.random.pick(&Mode::ALL));
        let flags = [Flags::empty(), Flags::NOQUEUE][self.random.index(2)];
        let call = Call::lock([name as u8], mode).flags(flags);
        let id = self
            .session
            .lock(call)
            .expect("the lock limit should not be reached");
        let known = Known {
            name,
            holds: Mode::Nl,
            asks: Some(mode),
            is_forced: false,
        };
        assert!(
            self.locks.insert(id, known).is_none(),
            "the lock ID should be new"
        );
    }

    fn change(&mut self) {
        let at = self.random.index(self.locks.len());
        let id = *self.locks.keys().nth(at).expect("the index is in range");
        let (mode, what) = (self.random.pick(&Mode::ALL), self.random.index(6));
        let known = self.locks.get_mut(&id).expect("the lock should be tracked");
        // The lock counts as busy until the owner reads the call's completion, even if the
        // completion is already queued.
        let is_busy = known.asks.is_some() || known.is_forced;
        if what < 3 && !is_busy {
            assert_eq!(self.session.lock(Call::convert(id, mode)), Ok(id));
            known.asks = Some(mode);
            // The conversion may give up rights immediately, so stop relying on the old mode.
            if !mode.includes(known.holds) {
                known.holds = Mode::Nl;
            }
        } else if what < 4 {
            let taken = self.session.unlock(id, Unlock::cancel());
            assert!(is_busy || taken == Ok(Follows::Nothing), "{taken:?}");
        } else {
            let unlock = [Unlock::release(), Unlock::force()][what - 4].clone();
            let taken = self.session.unlock(id, unlock);
            assert!(is_busy || taken == Ok(Follows::Outcome), "{taken:?}");
            if taken.is_ok() {
                known.is_forced = true;
                known.holds = Mode::Nl;
            }
        }
    }

    fn hear(&mut self, done: &Completion) {
        let known = *self
            .locks
            .get(&done.lock)
            .expect("completion for a lock that has already ended");
        match done.status {
            Status::Unlocked => {
                assert!(known.is_forced, "unlocked without an unlock call");
                self.locks.remove(&done.lock);
            }
            // The lock is being released, and the completion of that release is still to come.
            _ if known.is_forced => {}
            Status::Granted => {
                let mode = known.asks.expect("a request should be pending");
                for (id, other) in &self.locks {
                    let is_beside = *id != done.lock && other.name == known.name;
                    let may_be = !is_beside || mode.is_compatible_with(other.holds);
                    assert!(may_be, "{} in {mode}, {id} in {}", done.lock, other.holds);
                }
                let known = self
                    .locks
                    .get_mut(&done.lock)
                    .expect("the lock should be tracked");
                (known.holds, known.asks) = (mode, None);
            }
            Status::Cancelled | Status::Busy | Status::Deadlock => {
                // A failed new request discards the lock, but a failed conversion keeps it.
                match self.session.lock(Call::convert(done.lock, Mode::Nl)) {
                    Err(CallError::NoSuchLock) => drop(self.locks.remove(&done.lock)),
                    taken => {
                        assert_eq!(taken, Ok(done.lock));
                        let known = self
                            .locks
                            .get_mut(&done.lock)
                            .expect("the lock should be tracked");
                        (known.holds, known.asks) = (Mode::Nl, Some(Mode::Nl));
                    }
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn random_calls_complete_once_and_leave_no_locks() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let manager = Manager::new(domain(), |task| drop(tokio::spawn(task)));
        let space = manager
            .join("storm", Join::New)
            .await
            .expect("the lockspace should be new");
        let mut storm = Storm {
            session: space.session(1),
            random: Random::new(seed),
            locks: BTreeMap::new(),
        };
        for _ in 0..STEPS {
            if storm.locks.len() < LOCKS && storm.random.index(3) == 0 || storm.locks.is_empty() {
                storm.ask();
            } else {
                storm.change();
            }
            for _ in 0..storm.random.index(4) {
                tokio::task::yield_now().await;
            }
            while storm.random.index(4) > 0
                && let Some(notice) = storm.session.try_next()
            {
                if let Notice::Completed(done) = notice {
                    storm.hear(&done);
                }
            }
        }
        drop(storm);
        while space.locks() > 0 {
            tokio::task::yield_now().await;
        }
        let session = space.session(1);
        for name in 0..NAMES {
            let id = session.lock(Call::lock([name as u8], Mode::Ex));
            let done = session
                .outcome(id.expect("the lock limit should not be reached"))
                .await;
            assert_eq!(
                done.status,
                Status::Granted,
                "all locks should have been released"
            );
        }
    }
}
