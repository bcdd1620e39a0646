//! The deadline of a lease, at its debtor: until when what was borrowed over a session may be used.

use std::sync::{Arc, Weak};

use crate::error::LostReason;
use crate::sync::{AtomicU64, Mutex, Ordering};
use crate::time::Time;

/// In place of a deadline: it ran out.
const RAN_OUT: u64 = 0;
/// In place of a deadline: the session ended before it.
const ENDED: u64 = 1;

/// The debtor's view of one lease: a deadline that acknowledgements push on, until it is over for good.
///
/// It is shared by the session's driver, which extends it, and by every use of what was borrowed, which asks
/// it. One word: the deadline in nanoseconds, or why it is over.
#[derive(Debug)]
pub struct LeaseDeadline {
    deadline: AtomicU64,
    dependents: Mutex<Dependents>,
}

/// The dependents of a lease. Seldom needed, so apart from the deadline.
#[derive(Debug, Default)]
struct Dependents {
    /// Whom to tell at the end, and the number of the session there.
    told: Option<(Arc<EndedSessions>, u64)>,
    /// What ends with it: claims that went over its session.
    along: Vec<Weak<LeaseDeadline>>,
    /// While some of what rests on it is about to leave it, extensions wait here.
    held: Option<Time>,
}

/// A record of the sessions with the creditor that have ended, for those who cannot look at their lease: who enters by a
/// [gate](crate::runtime::fast_path) has no lock, and must not read what another session may replace.
///
/// The sessions of a domain have [`SessionNumbers`], and [`LANES`] words. Each word is the highest of its sessions that has ended. So
/// where more sessions live than there are words, an earlier one of the same word counts as ended, too: who enters then has to ask
/// the lock, which knows better.
#[derive(Debug)]
pub(in crate::runtime) struct EndedSessions([AtomicU64; LANES]);

/// More than there usually are sessions with creditors at once.
const LANES: usize = if crate::sync::IS_MODELLED { 2 } else { 128 };

impl EndedSessions {
    pub(in crate::runtime) fn new() -> Self {
        Self(core::array::from_fn(|_| AtomicU64::new(0)))
    }

    pub(in crate::runtime) fn has_ended(&self, session: u64) -> bool {
        // Relaxed: whoever saw in the lease that it is over saw it after this was raised, and sees no earlier value here.
        self.lane(session).load(Ordering::Relaxed) >= session
    }

    fn end(&self, session: u64) {
        // Relaxed: the word of the lease releases it.
        self.lane(session).fetch_max(session, Ordering::Relaxed);
    }

    fn lane(&self, session: u64) -> &AtomicU64 {
        &self.0[session as usize % LANES]
    }
}

/// The numbers of a domain's sessions: each is given once, and its remainder by [`LANES`] is its word of [`EndedSessions`].
///
/// For each word, the last number that belongs to it and whose it is.
#[derive(Debug, Default)]
pub(super) struct SessionNumbers(Vec<(u64, Weak<LeaseDeadline>)>);

impl SessionNumbers {
    /// The number of a session that begins. It has a word that no living session has, if there is one. Never 0.
    pub(in crate::runtime) fn next(&mut self, lease: &Arc<LeaseDeadline>) -> u64 {
        let is_over = |last: &Weak<LeaseDeadline>| {
            last.upgrade().is_none_or(|last| last.why_over().is_some())
        };
        let free = self.0.iter().position(|(_, last)| is_over(last));
        let lane = free.unwrap_or_else(|| {
            if self.0.len() < LANES {
                self.0.push((self.0.len() as u64, Weak::new()));
                return self.0.len() - 1;
            }
            // The one that has the oldest session, as numbers go.
            let oldest = (0..LANES).min_by_key(|&lane| self.0[lane].0);
            oldest.unwrap_or_default()
        });
        let (last, whose) = &mut self.0[lane];
        *last += LANES as u64;
        *whose = Arc::downgrade(lease);
        *last
    }
}

impl LeaseDeadline {
    /// A lease that is good until `deadline`.
    #[must_use]
    pub fn until(deadline: Time) -> Self {
        Self {
            deadline: AtomicU64::new(deadline.as_nanos()),
            dependents: Mutex::new(Dependents::default()),
        }
    }

    /// From now on `ended` hears of its end, as of that of the session with that number. Where it is over already, no gate
    /// opens on it: whoever opens one looks first.
    pub(in crate::runtime) fn tell(&self, ended: Arc<EndedSessions>, session: u64) {
        self.dependents.lock().told = Some((ended, session));
    }

    /// Lets what rests on `other` share the fate of this session, since it was claimed over it.
    pub(super) fn take_along(&self, other: &Arc<Self>) {
        let mut dependents = self.dependents.lock();
        if self.why_over().is_some() {
            other.end();
        }
        dependents.along.retain(|other| other.strong_count() > 0);
        dependents.along.push(Arc::downgrade(other));
    }

    /// Another that is good for as long as this one is now, and is never extended.
    pub(super) fn frozen(&self) -> Self {
        Self::until(self.deadline().unwrap_or(Time::ZERO))
    }

    /// From now on extensions wait until [`resume`](Self::resume).
    pub(in crate::runtime) fn hold(&self) {
        self.dependents.lock().held.get_or_insert(Time::ZERO);
    }

    /// Extensions count again, and those that came meanwhile.
    pub(in crate::runtime) fn resume(&self) {
        let held = self.dependents.lock().held.take();
        if let Some(deadline) = held.filter(|&held| held > Time::ZERO) {
            // If it is over by now, whoever extends it next finds out.
            let _ = self.extend(deadline);
        }
    }

    /// Returns whether the lease is good at `now`. Once it is not, it never is again.
    pub fn is_good(&self, now: Time) -> bool {
        // The loss sticks before anybody is told of it: an acknowledgement that arrives in between either comes
        // first, and the lease is good, or too late.
        let now = now.as_nanos();
        let word = self.update(|word| (is_deadline(word) && word <= now).then_some(RAN_OUT));
        is_deadline(word)
    }

    /// Pushes the deadline on; never back, and not once it is over. Returns whether it is not.
    ///
    /// Where it is over, somebody found the former deadline past before this extension came: then the session
    /// must end as well ([`DebtorSession::lapse`](crate::session::DebtorSession::lapse)).
    #[must_use = "a session whose lease is over must end"]
    pub fn extend(&self, deadline: Time) -> bool {
        let mut dependents = self.dependents.lock();
        if let Some(held) = &mut dependents.held {
            *held = deadline.max(*held);
            return self.why_over().is_none();
        }
        let wanted = deadline.as_nanos();
        is_deadline(self.update(|word| (is_deadline(word) && word < wanted).then_some(wanted)))
    }

    /// Ends the lease, because the session is over.
    pub fn end(&self) {
        // Held to the end: who begins to listen meanwhile finds it over.
        let dependents = self.dependents.lock();
        // First: who sees that it is over must find no gate open on it.
        if let Some((ended, session)) = &dependents.told {
            ended.end(*session);
        }
        let along = dependents.along.iter().filter_map(Weak::upgrade);
        along.for_each(|other| other.end());
        self.update(|word| is_deadline(word).then_some(ENDED));
    }

    /// The deadline; `None` once it is over.
    pub fn deadline(&self) -> Option<Time> {
        let word = self.deadline.load(Ordering::Acquire);
        is_deadline(word).then_some(Time::from_nanos(word))
    }

    /// The reason why it is over, if it is.
    pub fn why_over(&self) -> Option<LostReason> {
        match self.deadline.load(Ordering::Acquire) {
            RAN_OUT => Some(LostReason::LeaseExpired),
            ENDED => Some(LostReason::SessionEnded),
            _ => None,
        }
    }

    /// Replaces the word by what `next` makes of it, if it makes anything of it, and returns what then stands.
    fn update(&self, next: impl Fn(u64) -> Option<u64>) -> u64 {
        // Acquire pairs with the release below: whoever sees the longer deadline sees the session live.
        let mut present = self.deadline.load(Ordering::Acquire);
        while let Some(wanted) = next(present) {
            let swap = self.deadline.compare_exchange(
                present,
                wanted,
                Ordering::AcqRel,
                Ordering::Acquire,
            );
            match swap {
                Ok(_) => return wanted,
                Err(other) => present = other,
            }
        }
        present
    }
}

const fn is_deadline(word: u64) -> bool {
    word > ENDED
}

#[cfg(all(test, not(rm_loom)))]
mod tests {
    use super::*;

    const fn at(nanos: u64) -> Time {
        Time::from_nanos(nanos)
    }

    #[test]
    fn a_deadline_moves_on_but_never_back() {
        let lease = LeaseDeadline::until(at(10));
        assert!(lease.extend(at(20)));
        assert!(lease.extend(at(15)));
        assert!(lease.is_good(at(19)));
        assert!(!lease.is_good(at(20)));
    }

    #[test]
    fn it_tells_whether_the_lease_ran_out_or_the_session_ended_first() {
        let (first, second) = (LeaseDeadline::until(at(10)), LeaseDeadline::until(at(10)));
        assert_eq!(first.why_over(), None);
        assert!(!first.is_good(at(10)));
        first.end();
        second.end();
        assert!(!second.is_good(at(0)));
        assert_eq!(first.why_over(), Some(LostReason::LeaseExpired));
        assert_eq!(second.why_over(), Some(LostReason::SessionEnded));
    }

    #[test]
    fn however_many_sessions_end_the_others_do_not_count_as_ended() {
        let (ended, mut numbers) = (Arc::new(EndedSessions::new()), SessionNumbers::default());
        let mut begin = || {
            let lease = Arc::new(LeaseDeadline::until(at(10)));
            let number = numbers.next(&lease);
            lease.tell(Arc::clone(&ended), number);
            (lease, number)
        };
        let living: Vec<_> = (0..LANES - 1).map(|_| begin()).collect();
        for _ in 0..2 * LANES {
            let (lease, number) = begin();
            assert!(!ended.has_ended(number));
            lease.end();
            assert!(ended.has_ended(number));
        }
        assert!(living.iter().all(|(_, number)| !ended.has_ended(*number)));
        // One more than there are words: it shares one, and its end is known all the same.
        let (_last, _) = begin();
        let (lease, number) = begin();
        assert!(!ended.has_ended(number));
        lease.end();
        assert!(ended.has_ended(number));
    }

    #[test]
    fn what_was_found_lost_stays_lost() {
        let lease = LeaseDeadline::until(at(10));
        assert!(!lease.is_good(at(10)));
        assert!(!lease.extend(at(100)));
        assert!(!lease.is_good(at(11)));
        assert_eq!(lease.deadline(), None);
    }
}
