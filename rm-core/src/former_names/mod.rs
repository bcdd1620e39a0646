//! Hidden aliases for renamed methods. This file has those of the protocol's internal types.
//!
//! A release documented each of these names. `tests/public-api/renamed.rs` checks that they exist.

mod runtime;
#[cfg(feature = "testing")]
mod testing;

use core::time::Duration;
use std::sync::Arc;

use crate::cluster::Lender;
use crate::coordination::Coordination;
use crate::credit::{CompatibilityClass, Credit};
use crate::deadlock::Probe;
use crate::effect::Effects;
use crate::fake::FakeNetwork;
use crate::id::{Incarnation, LoanId, Order, PeerId, Token};
use crate::ledger::{Ledger, LedgerLoan, LoanHolder, Opening};
use crate::owner::{Owner, Settings};
use crate::resource::ResourceType;
use crate::session::{
    ClockCheck, CreditorSession, DebtorLease, DebtorSession, JumpWatch, LeaseTerms, Outgoing,
    Session, TerminationReason,
};
use crate::time::Time;

impl LeaseTerms {
    #[doc(hidden)]
    #[must_use]
    pub const fn trust(duration: Duration) -> Duration {
        Self::local_validity(duration)
    }
}

impl DebtorLease {
    #[doc(hidden)]
    #[must_use]
    pub fn with_patience(self, now: Time, timeout: Duration) -> Self {
        self.with_timeout(now, timeout)
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn was_trusted(&self) -> bool {
        self.was_valid()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_trusted(&self, now: Time) -> bool {
        self.is_valid(now)
    }
}

impl JumpWatch {
    #[doc(hidden)]
    #[must_use]
    pub fn look(&mut self, now: Time) -> ClockCheck {
        self.check(now)
    }
}

impl CreditorSession {
    #[doc(hidden)]
    #[must_use]
    pub const fn void_reason(&self) -> Option<&TerminationReason> {
        self.termination_reason()
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn under_way(&self) -> usize {
        self.in_flight()
    }
}

impl DebtorSession {
    #[doc(hidden)]
    #[must_use]
    pub const fn void_reason(&self) -> Option<&TerminationReason> {
        self.termination_reason()
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn under_way(&self) -> usize {
        self.in_flight()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_claims_to_say(&self) -> bool {
        self.has_unsent_claims()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_trusted(&self, now: Time) -> bool {
        self.is_valid(now)
    }
}

impl Session {
    #[doc(hidden)]
    #[must_use]
    pub fn has_unheard(&self) -> bool {
        self.has_unacknowledged()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_claims_to_say(&self) -> bool {
        self.has_unsent_claims()
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn is_void(&self) -> bool {
        self.is_terminated()
    }
}

impl Lender {
    #[doc(hidden)]
    #[must_use]
    pub fn is_relieved(&self) -> bool {
        self.is_handed_over()
    }
}

impl Probe {
    #[doc(hidden)]
    #[must_use]
    pub fn looker(&self) -> Option<Order> {
        self.initiator()
    }
}

impl<N: Copy> FakeNetwork<N> {
    #[doc(hidden)]
    pub fn next_look(&self) -> Option<(PeerId, Probe)> {
        self.next_probe()
    }

    #[doc(hidden)]
    pub fn lose_looks(&self) {
        self.drop_probes();
    }
}

impl<C: Credit> Opening<C> {
    #[doc(hidden)]
    #[must_use]
    pub fn of_book(ledger: Ledger<C>, peer: impl FnMut(&LedgerLoan<C>) -> PeerId) -> Self {
        Self::from_ledger(ledger, peer)
    }
}

impl<T: ResourceType> Owner<T> {
    #[doc(hidden)]
    #[must_use]
    pub const fn colour(&self) -> Option<CompatibilityClass> {
        self.compatibility_class()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn lets_pass(&self, ask: &T::Level) -> bool {
        self.allows_fast_path(ask)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn numbers_end(&self) -> u64 {
        self.fast_path_fence_bound()
    }

    #[doc(hidden)]
    pub fn on_passed(&mut self, clock: u64) {
        self.on_fast_path_used(clock);
    }

    #[doc(hidden)]
    pub fn book_in(&mut self, since: Time, token: Token, ask: &T::Level, fence: u64) {
        self.record_fast_holds(since, token, ask, fence);
    }

    #[doc(hidden)]
    pub fn on_debtor_silent(&mut self, now: Time, peer: PeerId, fx: &mut Effects<T>) {
        self.on_debtor_unresponsive(now, peer, fx);
    }

    #[doc(hidden)]
    #[must_use]
    pub fn gathering(
        settings: Arc<Settings>,
        capital: T::Credit,
        epoch: u32,
        fence: u64,
        last_loan: LoanId,
    ) -> Self {
        Self::recovering(settings, capital, epoch, fence, last_loan)
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn is_gathering(&self) -> bool {
        self.is_recovering()
    }

    #[doc(hidden)]
    pub fn book(&self, holder: impl FnMut(PeerId) -> LoanHolder) -> Ledger<T::Credit> {
        self.ledger(holder)
    }

    #[doc(hidden)]
    pub fn wind_up(&mut self, now: Time, order: Order, fx: &mut Effects<T>) {
        self.shut_down_gracefully(now, order, fx);
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn is_winding_up(&self) -> bool {
        self.is_shutting_down()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_wound_up(&self) -> bool {
        self.is_shutdown_complete()
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn is_silent(&self) -> bool {
        self.is_inactive()
    }

    #[doc(hidden)]
    pub fn convert_at_once(&mut self, token: Token, to: &T::Level) -> Option<u64> {
        self.convert_immediately(token, to)
    }
}

impl Coordination {
    #[doc(hidden)]
    #[must_use]
    pub const fn is_refused_for_good(&self) -> bool {
        self.is_refused_permanently()
    }
}

impl Settings {
    #[doc(hidden)]
    #[must_use]
    pub fn with_party(self, incarnation: Incarnation, name: &str) -> Self {
        self.with_incarnation(incarnation, name)
    }
}

impl Outgoing {
    #[doc(hidden)]
    #[must_use]
    pub const fn under_way(&self) -> usize {
        self.in_flight()
    }
}
