//! The rules of a process's sessions with its creditors.
//!
//! `rm-node` and the simulators all call this module, so a simulation checks the shipped rules. A
//! driver only dials, moves packets and keeps time.

mod connectivity;
mod prefetches;
mod relay_wait;
mod session;

use core::time::Duration;

use rm_core::driver::Driver;

pub use self::connectivity::{Connectivity, Outage};
use self::prefetches::Prefetches;
pub use self::relay_wait::{CreditorKind, Debtors, RelayWait};
pub use self::session::{BorrowerSession, Renewal};
use rm_core::driver::Prefetch;
use rm_core::item::Item;
use rm_core::runtime::Domain;
use rm_core::sync::{AtomicBool, AtomicU64, Mutex, Ordering};
use rm_core::time::Time;
use rm_core::view::{Member, RootId, View};

use crate::session::packet::EARLY_ITEMS_MAX;
use crate::session::{DebtorSession, SessionEffects};

/// Initial pause between attempts to connect. Each further pause is twice as long.
pub const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Maximum pause between attempts to connect.
pub const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long prefetches wait for a session, and how long a session may be deferred.
pub const STARTUP_MAX: Duration = Duration::from_secs(2);

/// The state that all sessions of one process share.
#[derive(Debug, Default)]
pub struct Borrower {
    /// The number of the last session with any creditor. Relaxed accesses suffice, because the
    /// numbers only have to increase.
    last_session: AtomicU64,
    prefetches: Mutex<Prefetches>,
    /// Whether the process has permanently invalidated all borrowed credit.
    has_ended_leases: AtomicBool,
}

impl Borrower {
    /// Sets the credit that the first hellos request. If the client uses no other resources, it
    /// `may_defer` sessions. Call [`end_startup`](Self::end_startup) after [`STARTUP_MAX`].
    pub fn prefetch(&self, all: Vec<Prefetch>, may_defer: bool) {
        let mut prefetches = self.prefetches.lock();
        prefetches.for_first_server.clone_from(&all);
        prefetches.for_roots = all;
        prefetches.may_defer = may_defer;
    }

    /// Returns `true` if a prefetch has not been sent to its root.
    pub fn has_prefetches(&self) -> bool {
        !self.prefetches.lock().for_roots.is_empty()
    }

    /// Drops the prefetches that have not been sent to their roots.
    pub fn end_startup(&self) {
        let mut prefetches = self.prefetches.lock();
        prefetches.for_roots = Vec::new();
        prefetches.may_defer = false;
    }

    /// Returns the members of `view` whose sessions are deferred. Every other member needs a
    /// session. `is_dialed` tells whether the driver has connected to a member anyway.
    ///
    /// Call this before the domain adopts `view`.
    pub fn on_view(&self, view: &View, is_dialed: impl Fn(&Member) -> bool) -> Vec<RootId> {
        self.prefetches.lock().on_view(view, is_dialed)
    }

    /// Returns the number of the last session, or 0 before the first.
    pub fn last_number(&self) -> u64 {
        self.last_session.load(Ordering::Relaxed)
    }

    /// Continues the numbering of the process whose sessions this one takes over.
    pub fn continue_after(&self, last_number: u64) {
        self.last_session.store(last_number, Ordering::Relaxed);
    }

    /// Returns the number for a new session.
    pub fn next_number(&self) -> u64 {
        self.last_session.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Makes a client's hello its first renewal, and adds the prefetches that are due. `root` is the
    /// session's member, if that is known.
    pub fn with_prefetches(
        &self,
        session: DebtorSession,
        root: Option<RootId>,
        domain: &Domain,
    ) -> DebtorSession {
        let view = domain.view();
        let due = self.prefetches.lock().take(root, view.as_deref());
        let due = due.into_iter().take(EARLY_ITEMS_MAX);
        let messages = due.filter_map(|prefetch| prefetch.into_messages(domain));
        let (requests, withdrawals) = messages.unzip();

        let queue = |mut session: DebtorSession, items: Vec<Item>| {
            // The window of a new session has room for these few messages.
            let _ = items.into_iter().try_for_each(|item| session.push(item));
            session
        };
        let session = queue(queue(session, requests).with_early_data(), withdrawals);

        if session.may_withdraw() {
            // Reserve a number for the withdrawal. A concurrent session with another member may
            // have the same number, which is harmless because each member sees only its own.
            self.next_number();
        }
        session
    }

    /// Permanently invalidates all borrowed credit. Without a domain, no guard exists.
    pub fn end_leases(&self, domain: Option<&Domain>) {
        if let Some(domain) = domain {
            Driver::of(domain).end_leases();
        }
        // Release pairs with the acquire in `bye`.
        self.has_ended_leases.store(true, Ordering::Release);
    }

    /// Ends `session` with a `Bye`, which is a final close after [`end_leases`](Self::end_leases).
    pub fn bye(&self, session: &mut DebtorSession, now: Time, why: &str, fx: &mut SessionEffects) {
        match self.has_ended_leases.load(Ordering::Acquire) {
            true => session.close(now, why, fx),
            false => session.bye(now, why, fx),
        }
    }
}
