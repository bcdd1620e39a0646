//! The standing of a node: its epoch, view, membership and highest stamp.
//!
//! It is all that a session needs of its node. So the node knows its sessions, and a session does not know the node.

use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, RwLock};

use rm_core::id::Stamp;
use rm_core::runtime::{Domain, WeakDomain};
use rm_core::session::Membership;
use rm_core::time::Time;
use rm_core::timestamp::STAMP_AHEAD_MAX;
use rm_core::view::View;
use rm_process::Unpoisoned as _;
use tokio::sync::watch;

use crate::sys::clock::{look_at_clock, recent_stamp};

/// The standing of one node, which all its sessions share.
pub(crate) struct NodeStanding {
    pub(crate) domain: OnceLock<WeakDomain>,
    /// The epoch in the head of each packet to a creditor.
    epoch: AtomicU32,
    /// The newest view that has been adopted, where this node goes by views.
    adopted: watch::Sender<Option<u32>>,
    /// The view that debtors are told.
    view: RwLock<Option<Arc<View>>>,
    /// For how many sessions with this node's own creditors no renewal is answered: each from its end until the next
    /// one, though what was borrowed over it may still be good.
    pub(crate) withheld: AtomicUsize,
    /// As a member: until when its membership is known to be good, in nanoseconds.
    good_until: AtomicU64,
}

impl Default for NodeStanding {
    fn default() -> Self {
        Self {
            domain: OnceLock::new(),
            epoch: AtomicU32::new(0),
            adopted: watch::Sender::new(None),
            view: RwLock::default(),
            withheld: AtomicUsize::new(0),
            good_until: AtomicU64::new(u64::MAX),
        }
    }
}

impl NodeStanding {
    /// The domain, while anybody uses it.
    pub(crate) fn domain(&self) -> Option<Domain> {
        self.domain.get()?.upgrade()
    }

    /// The epoch that goes into each packet.
    pub(crate) fn epoch(&self) -> u32 {
        self.epoch.load(Ordering::Acquire)
    }

    pub(crate) fn set_epoch(&self, epoch: u32) {
        self.epoch.fetch_max(epoch, Ordering::AcqRel);
    }

    /// Packets of an epoch wait until its view has been adopted: from now on, that of `epoch`.
    pub(crate) fn set_adopted(&self, epoch: u32) {
        self.adopted.send_replace(Some(epoch));
    }

    /// Returns whether a packet of that epoch has to wait.
    pub(crate) fn has_to_adopt(&self, epoch: u32) -> bool {
        self.adopted.borrow().is_some_and(|adopted| adopted < epoch)
    }

    /// Waits until a packet of that epoch need not wait any more. Cancel safe.
    pub(crate) async fn adopted(&self, epoch: u32) {
        let mut adopted = self.adopted.subscribe();
        // The sender is ours: it does not go away.
        let _ = adopted
            .wait_for(|adopted| adopted.is_none_or(|adopted| adopted >= epoch))
            .await;
    }

    /// From now on every debtor is told this view before any packet of its epoch.
    pub(crate) fn set_view(&self, view: &Arc<View>) {
        let mut place = self.view.write().unpoisoned();
        *place = Some(Arc::clone(view));
    }

    /// The view that debtors are told, if it is newer than that of `epoch`.
    pub(crate) fn view_after(&self, epoch: u32) -> Option<Arc<View>> {
        let view = self.view.read().unpoisoned();
        view.as_ref().filter(|view| view.epoch() > epoch).cloned()
    }

    /// Takes in the head of a packet: another's stamp moves ours, unless it is absurd.
    pub(crate) fn observe(&self, stamp: Stamp) {
        let Some(domain) = self.domain() else {
            return;
        };
        let stamps = domain.stamps();
        if !stamps.is_poisoned(recent_stamp(), stamp, STAMP_AHEAD_MAX) {
            domain.observe_stamp(stamp);
        }
    }

    /// The membership, which says what debtors' renewals may be answered with at this moment.
    pub(crate) fn membership(&self) -> Membership {
        // Acquire pairs with the release in `RenewalHold::withhold`.
        if self.withheld.load(Ordering::Acquire) > 0 {
            return Membership::Suspended;
        }
        // Acquire pairs with the release in `set_good_until`.
        if look_at_clock().as_nanos() >= self.good_until.load(Ordering::Acquire) {
            return Membership::Suspended;
        }
        match self.domain().map(|domain| domain.trusted_for()) {
            Some(None) => Membership::Good,
            Some(Some(span)) => Membership::Within(span),
            // Nobody uses it any more, so it stops.
            None => Membership::Suspended,
        }
    }

    /// From then on no renewal is answered.
    pub(crate) fn set_good_until(&self, until: Time) {
        self.good_until.store(until.as_nanos(), Ordering::Release);
    }

    /// The highest stamp, that goes into each packet.
    pub(crate) fn highest_stamp(&self) -> Stamp {
        self.domain()
            .map_or(Stamp(0), |domain| domain.stamps().highest())
    }
}
