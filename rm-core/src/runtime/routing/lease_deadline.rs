//! A debtor's lease deadline: the time until which credit borrowed over a session is valid.

use std::sync::{Arc, Weak};

use crate::error::LostReason;
use crate::sync::{AtomicU64, Mutex, Ordering};
use crate::time::Time;

/// Sentinel stored in place of the deadline when the lease has expired.
const RAN_OUT: u64 = 0;
/// Sentinel stored in place of the deadline when the session ended before the lease expired.
const ENDED: u64 = 1;

/// One lease, as the debtor sees it. Each acknowledged renewal extends the deadline, until the
/// lease ends permanently.
///
/// The session's driver extends the deadline, and every use of the borrowed credit checks it. A
/// single atomic word holds either the deadline in nanoseconds or the reason that the lease ended.
#[derive(Debug)]
pub struct LeaseDeadline {
    deadline: AtomicU64,
    dependents: Mutex<Dependents>,
}

/// The objects to update when a lease changes or ends. They are rarely needed, so they are stored
/// separately from the deadline.
#[derive(Debug, Default)]
struct Dependents {
    /// The set of ended sessions to update when the lease ends, and the number of the lease's
    /// session.
    told: Option<(Arc<EndedSessions>, u64)>,
    /// Other leases that end together with this one, because their loans were claimed over this
    /// lease's session.
    along: Vec<Weak<LeaseDeadline>>,
    /// The latest lease deadline that has been received but not yet applied. Extensions are
    /// deferred while some of the lease's loans are being moved to another root.
    held: Option<Time>,
    /// The latest deadline of the leases that were added to `along`.
    claimed_until: Option<Time>,
}

/// A record of which creditor sessions have ended, for callers that cannot access the session's
/// lease. A caller on the [fast path](crate::runtime::fast_path) holds no lock, so it must not read
/// state that a new session may replace.
///
/// A domain numbers its sessions with [`SessionNumbers`] and maps them to [`LANES`] atomic words.
/// Each word holds the highest number of any ended session that maps to it. If there are more live
/// sessions than words, an earlier session that shares a word may wrongly appear to have ended. The
/// caller then falls back to the mutex, where the lease is checked exactly.
#[derive(Debug)]
pub(in crate::runtime) struct EndedSessions([AtomicU64; LANES]);

/// The number of atomic words in `EndedSessions`. It exceeds the usual number of concurrent
/// creditor sessions.
const LANES: usize = if crate::sync::IS_MODELLED { 2 } else { 128 };

impl EndedSessions {
    pub(in crate::runtime) fn new() -> Self {
        Self(core::array::from_fn(|_| AtomicU64::new(0)))
    }

    pub(in crate::runtime) fn has_ended(&self, session: u64) -> bool {
        // Relaxed: this atomic is updated before the lease is marked as ended, so a thread that has
        // seen the ended lease cannot read an older value here.
        self.lane(session).load(Ordering::Relaxed) >= session
    }

    fn end(&self, session: u64) {
        // Relaxed: the subsequent update of the lease's deadline has release ordering and publishes
        // this write.
        self.lane(session).fetch_max(session, Ordering::Relaxed);
    }

    fn lane(&self, session: u64) -> &AtomicU64 {
        &self.0[session as usize % LANES]
    }
}

/// Allocates a domain's session numbers. Each number is used once, and the number modulo [`LANES`]
/// selects the session's word in [`EndedSessions`].
///
/// For each atomic word of `EndedSessions`, this type stores the last session number issued and
/// that session's lease.
#[derive(Debug, Default)]
pub(super) struct SessionNumbers(Vec<(u64, Weak<LeaseDeadline>)>);

impl SessionNumbers {
    /// Returns the number for a new session, which is never 0. If possible, the number maps to a
    /// word of `EndedSessions` that no live session uses.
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
            // All words of `EndedSessions` are in use, so share one with the session that has the
            // lowest number.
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
    /// Creates a lease that is valid until `deadline`.
    #[must_use]
    pub fn until(deadline: Time) -> Self {
        Self {
            deadline: AtomicU64::new(deadline.as_nanos()),
            dependents: Mutex::new(Dependents::default()),
        }
    }

    /// Arranges for the end of this lease to be recorded in `ended` under the number `session`.
    /// Nothing is recorded if the lease has already ended. That is safe, because a fast path checks
    /// the lease before it opens.
    pub(in crate::runtime) fn report_end_to(&self, ended: Arc<EndedSessions>, session: u64) {
        self.dependents.lock().told = Some((ended, session));
    }

    /// Makes the lease `other` end when this one does, because the loans under `other` were claimed
    /// over this lease's session. If this lease expires instead, `other` keeps its own deadline.
    pub(super) fn take_along(&self, other: &Arc<Self>) {
        let mut dependents = self.dependents.lock();
        dependents.claimed_until = dependents.claimed_until.max(other.deadline());
        if self.why_over() == Some(LostReason::SessionEnded) {
            other.end();
        }
        dependents.along.retain(|other| other.strong_count() > 0);
        dependents.along.push(Arc::downgrade(other));
    }

    /// Returns the time until which loans that were claimed over this lease's session may outlast
    /// the lease. The next session with the same creditor must not open earlier, because the
    /// creditor would then reclaim those loans.
    #[doc(hidden)]
    #[must_use]
    pub fn claims_valid_until(&self) -> Time {
        let has_expired = self.why_over() == Some(LostReason::LeaseExpired);
        let until = self.dependents.lock().claimed_until;
        until.filter(|_| has_expired).unwrap_or(Time::ZERO)
    }

    /// Moves the deadline back to `deadline` if it is later. Call this only when an ordinary lease
    /// replaces an idle lease, on which no credit depends.
    #[doc(hidden)]
    pub fn shorten(&self, deadline: Time) {
        let mut dependents = self.dependents.lock();
        dependents.held = dependents.held.map(|held| held.min(deadline));
        let wanted = deadline.as_nanos();
        self.update(|word| (is_deadline(word) && word > wanted).then_some(wanted));
    }

    /// Returns a new lease with this lease's current deadline, which is never extended.
    pub(super) fn frozen(&self) -> Self {
        Self::until(self.deadline().unwrap_or(Time::ZERO))
    }

    /// Defers extensions of the lease until [`resume`](Self::resume) is called.
    pub(in crate::runtime) fn hold(&self) {
        self.dependents.lock().held.get_or_insert(Time::ZERO);
    }

    /// Stops deferring extensions of the lease, and applies any that arrived in the meantime.
    pub(in crate::runtime) fn resume(&self) {
        let held = self.dependents.lock().held.take();
        if let Some(deadline) = held.filter(|&held| held > Time::ZERO) {
            // If the lease has ended by now, the next call to `extend` reports it.
            let _ = self.extend(deadline);
        }
    }

    /// Returns `true` if the lease is valid at `now`. An invalid lease never becomes valid again.
    pub fn is_good(&self, now: Time) -> bool {
        // Record the expiry atomically before reporting it. A concurrent acknowledgment either wins
        // the race and keeps the lease valid, or arrives too late.
        let now = now.as_nanos();
        let word = self.update(|word| (is_deadline(word) && word <= now).then_some(RAN_OUT));
        is_deadline(word)
    }

    /// Extends the deadline, unless the lease has ended or already has a later deadline. Returns
    /// `true` if the lease has not ended.
    ///
    /// A `false` result means that the previous deadline was seen to expire before this extension
    /// arrived. The caller must then end the session too
    /// ([`DebtorSession::lapse`](crate::session::DebtorSession::lapse)).
    #[must_use = "the session must be ended if its lease has ended"]
    pub fn extend(&self, deadline: Time) -> bool {
        let mut dependents = self.dependents.lock();
        if let Some(held) = &mut dependents.held {
            *held = deadline.max(*held);
            return self.why_over().is_none();
        }
        let wanted = deadline.as_nanos();
        is_deadline(self.update(|word| (is_deadline(word) && word < wanted).then_some(wanted)))
    }

    /// Ends the lease because its session has ended.
    pub fn end(&self) {
        // Hold the lock throughout, so that a thread that concurrently adds a dependent finds the
        // lease already ended.
        let dependents = self.dependents.lock();
        // Record the end of the session first. Otherwise a thread could see that the lease has
        // ended while a fast path still treats it as valid.
        if let Some((ended, session)) = &dependents.told {
            ended.end(*session);
        }
        if self.why_over() != Some(LostReason::LeaseExpired) {
            let along = dependents.along.iter().filter_map(Weak::upgrade);
            along.for_each(|other| other.end());
        }
        self.update(|word| is_deadline(word).then_some(ENDED));
    }

    /// Returns the deadline, or `None` if the lease has ended.
    pub fn deadline(&self) -> Option<Time> {
        let word = self.deadline.load(Ordering::Acquire);
        is_deadline(word).then_some(Time::from_nanos(word))
    }

    /// Returns the reason that the lease ended, or `None` if it has not.
    pub fn why_over(&self) -> Option<LostReason> {
        match self.deadline.load(Ordering::Acquire) {
            RAN_OUT => Some(LostReason::LeaseExpired),
            ENDED => Some(LostReason::SessionEnded),
            _ => None,
        }
    }

    /// Atomically replaces the stored deadline with the result of `next`, unless `next` returns
    /// `None`. Returns the value that is stored afterward.
    fn update(&self, next: impl Fn(u64) -> Option<u64>) -> u64 {
        // Acquire pairs with the release below, so a thread that sees the extended deadline also
        // sees the session as live.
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
    fn deadline_only_moves_forward() {
        let lease = LeaseDeadline::until(at(10));
        assert!(lease.extend(at(20)));
        assert!(lease.extend(at(15)));
        assert!(lease.is_good(at(19)));
        assert!(!lease.is_good(at(20)));
    }

    #[test]
    fn reports_whether_lease_expiry_or_session_end_came_first() {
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
    fn ended_sessions_do_not_mark_live_sessions_as_ended() {
        let (ended, mut numbers) = (Arc::new(EndedSessions::new()), SessionNumbers::default());
        let mut begin = || {
            let lease = Arc::new(LeaseDeadline::until(at(10)));
            let number = numbers.next(&lease);
            lease.report_end_to(Arc::clone(&ended), number);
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
        // There is one more session than `EndedSessions` has atomic words, so the last session
        // shares a word. Its end must still be detected.
        let (_last, _) = begin();
        let (lease, number) = begin();
        assert!(!ended.has_ended(number));
        lease.end();
        assert!(ended.has_ended(number));
    }

    #[test]
    fn expired_lease_cannot_be_extended() {
        let lease = LeaseDeadline::until(at(10));
        assert!(!lease.is_good(at(10)));
        assert!(!lease.extend(at(100)));
        assert!(!lease.is_good(at(11)));
        assert_eq!(lease.deadline(), None);
    }
}
