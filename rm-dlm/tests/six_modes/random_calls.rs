//! Random calls of the classic interface, in any order: each has one outcome, no two locks are held that exclude each other, and
//! nothing is left at the end. A run that fails prints its seed, by which it can be run again.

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

/// A lock as its owner knows it.
#[derive(Clone, Copy, Debug)]
struct Known {
    name: usize,
    /// What it surely holds.
    holds: Mode,
    /// What is asked for, until the outcome is told.
    asks: Option<Mode>,
    /// Its owner has released it, and that is not told yet.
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
        let id = self.session.lock(call).expect("there is room");
        let known = Known {
            name,
            holds: Mode::Nl,
            asks: Some(mode),
            is_forced: false,
        };
        assert!(self.locks.insert(id, known).is_none(), "its number is new");
    }

    fn change(&mut self) {
        let at = self.random.index(self.locks.len());
        let id = *self.locks.keys().nth(at).expect("there are so many");
        let (mode, what) = (self.random.pick(&Mode::ALL), self.random.index(6));
        let known = self.locks.get_mut(&id).expect("it was found above");
        // Its outcome may be there and not be read.
        let is_busy = known.asks.is_some() || known.is_forced;
        if what < 3 && !is_busy {
            assert_eq!(self.session.lock(Call::convert(id, mode)), Ok(id));
            known.asks = Some(mode);
            // What it may give up at once it may not rely on.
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
        let known = *self.locks.get(&done.lock).expect("its end was not told");
        match done.status {
            Status::Unlocked => {
                assert!(known.is_forced, "nobody wanted that");
                self.locks.remove(&done.lock);
            }
            // It goes, and that is still to be told.
            _ if known.is_forced => {}
            Status::Granted => {
                let mode = known.asks.expect("something was asked for");
                for (id, other) in &self.locks {
                    let is_beside = *id != done.lock && other.name == known.name;
                    let may_be = !is_beside || mode.is_compatible_with(other.holds);
                    assert!(may_be, "{} in {mode}, {id} in {}", done.lock, other.holds);
                }
                let known = self.locks.get_mut(&done.lock).expect("it is there");
                (known.holds, known.asks) = (mode, None);
            }
            Status::Cancelled | Status::Busy | Status::Deadlock => {
                // A new lock is gone, one that was to convert is not.
                match self.session.lock(Call::convert(done.lock, Mode::Nl)) {
                    Err(CallError::NoSuchLock) => drop(self.locks.remove(&done.lock)),
                    taken => {
                        assert_eq!(taken, Ok(done.lock));
                        let known = self.locks.get_mut(&done.lock).expect("it is there");
                        (known.holds, known.asks) = (Mode::Nl, Some(Mode::Nl));
                    }
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn in_a_storm_of_calls_each_has_one_outcome_and_nothing_is_left() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let manager = Manager::new(domain(), |task| drop(tokio::spawn(task)));
        let space = manager.join("storm", Join::New).await.expect("it is free");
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
            let done = session.outcome(id.expect("there is room")).await;
            assert_eq!(done.status, Status::Granted, "all were given back");
        }
    }
}
