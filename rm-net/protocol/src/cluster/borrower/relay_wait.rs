//! A relay's wait for its debtors before it ends or replaces a session with a creditor.
//!
//! **Invariant.** While a debtor may use credit from a session, the relay neither ends that session
//! nor opens the next one, because either would let the creditor reclaim the credit.
//!
//! A relay that wants to abandon a session stops lending its credit and recalls idle loans. Holders
//! keep their loans, because the session may resume or a new root may confirm them. If the relay
//! stops or loses its only creditor, it *dismisses* all debtors: it asks them to disconnect, and
//! never renews their leases again.

use rm_core::driver::Driver;
use rm_core::id::PeerId;
use rm_core::runtime::Domain;

use super::Connectivity;

/// A driver's sessions with its debtors. A client has none.
pub trait Debtors {
    /// The driver's handle of one session.
    type Debtor;

    /// Returns the debtors that are dismissed, which include all whose credit the relay has lost.
    fn dismissed(&self) -> Vec<Self::Debtor>;

    /// Dismisses every debtor that may have a lease, and returns those debtors.
    fn dismiss_all(&self) -> Vec<Self::Debtor>;

    /// Returns `true` if the session of `debtor` has been terminated.
    fn has_left(&self, debtor: &Self::Debtor) -> bool;
}

impl<D: Debtors> Debtors for Option<D> {
    type Debtor = D::Debtor;

    fn dismissed(&self) -> Vec<D::Debtor> {
        self.as_ref().map_or_else(Vec::new, D::dismissed)
    }

    fn dismiss_all(&self) -> Vec<D::Debtor> {
        self.as_ref().map_or_else(Vec::new, D::dismiss_all)
    }

    fn has_left(&self, debtor: &D::Debtor) -> bool {
        self.as_ref().is_none_or(|debtors| debtors.has_left(debtor))
    }
}

/// The kind of node at the other end of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "constructed by the driver")]
pub enum CreditorKind {
    /// A member of a view, whose loans a new root can confirm.
    Root,
    /// Another relay, whose loans end with the session.
    Relay,
}

/// The progress of a relay toward ending one session. `D` is [`Debtors::Debtor`].
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "constructed by the driver")]
pub enum RelayWait<D> {
    /// The session continues.
    Lending,
    /// The session's credit is withheld from the debtors.
    Withholding,
    /// These debtors were dismissed.
    Dismissed(Vec<D>),
}

impl<D> RelayWait<D> {
    /// Prepares to abandon the session with `peer`. Returns `true` once no debtor may use its credit.
    /// `relay` is `None` in a client.
    pub fn try_abandon(
        &mut self,
        relay: Option<&Domain>,
        peer: PeerId,
        creditor: CreditorKind,
        connectivity: Connectivity,
        debtors: &impl Debtors<Debtor = D>,
    ) -> bool {
        if creditor == CreditorKind::Relay && connectivity == Connectivity::Over {
            return self.try_close(debtors);
        }

        *self = Self::Withholding;
        let is_unlent = relay.is_none_or(|domain| Driver::of(domain).stop_lending(peer));
        is_unlent && (debtors.dismissed().iter()).all(|debtor| debtors.has_left(debtor))
    }

    /// Dismisses all debtors. Returns `true` once they have left.
    pub fn try_close(&mut self, debtors: &impl Debtors<Debtor = D>) -> bool {
        let dismissed = match core::mem::replace(self, Self::Lending) {
            Self::Lending | Self::Withholding => debtors.dismiss_all(),
            Self::Dismissed(dismissed) => dismissed,
        };
        let have_left = dismissed.iter().all(|debtor| debtors.has_left(debtor));
        *self = Self::Dismissed(dismissed);
        have_left
    }

    /// Lends the credit from `peer` again, because the session continues after all.
    pub fn resume(&mut self, domain: &Domain, peer: PeerId) {
        if let Self::Withholding = self {
            Driver::of(domain).resume_lending(peer);
            *self = Self::Lending;
        }
    }

    /// Returns the debtors that must leave before the terminated session is replaced.
    pub fn before_next_session(
        self,
        creditor: CreditorKind,
        debtors: &impl Debtors<Debtor = D>,
    ) -> Vec<D> {
        match (self, creditor) {
            (Self::Dismissed(dismissed), _) => dismissed,
            (Self::Lending | Self::Withholding, CreditorKind::Root) => debtors.dismissed(),
            (Self::Lending | Self::Withholding, CreditorKind::Relay) => debtors.dismiss_all(),
        }
    }
}
