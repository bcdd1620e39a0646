//! The state that a node shares with its sessions: its epoch, view, membership and highest
//! timestamp.
//!
//! Sessions need nothing else from their node, so they hold no reference to the node itself.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, RwLock};

use rm_core::access::Identity;
use rm_core::driver::Driver;
use rm_core::id::Stamp;
use rm_core::lease::LeaseTerms;
use rm_core::runtime::{Domain, WeakDomain};
use rm_core::time::Time;
use rm_core::timestamp::STAMP_MAX;
use rm_core::view::View;
use rm_process::Unpoisoned as _;
use rm_protocol::cluster::borrower::Borrower;
use rm_protocol::session::Membership;
use rm_protocol::session::packet::{Body, Packet};
use tokio::sync::watch;

use super::Peer;
use crate::sys::clock::{read_lease_clock, stamp_now};

/// The state of a node, shared by all of its sessions.
pub(crate) struct SharedNodeState {
    pub(crate) domain: OnceLock<WeakDomain>,
    pub(crate) borrower: Borrower,
    /// Whether this node is a client that may read on the application's runtime. All accesses are
    /// relaxed, because the flag is set before the first session starts.
    pub(crate) reads_directly: AtomicBool,
    /// Whether this node is a proxy, or the relay of one. Such a node renews its leases early. All
    /// accesses are relaxed, because the flag is set before the proxy connects.
    pub(crate) serves_callers: AtomicBool,
    /// The epoch sent in the header of each packet to a creditor.
    epoch: AtomicU32,
    /// The newest view of a standalone server that this node has adopted as a debtor.
    standalone_view: RwLock<Option<Arc<View>>>,
    /// The epoch of the newest adopted view, or `None` if this node does not use views.
    adopted: watch::Sender<Option<u32>>,
    /// The view that is sent to debtors.
    view: RwLock<Option<Arc<View>>>,
    /// Number of upstream sessions that have ended and have not been replaced yet. While this is
    /// nonzero, the node does not renew its debtors' leases, even though the credit borrowed over
    /// those sessions may still be valid.
    pub(crate) withheld: AtomicUsize,
    /// For a cluster member, the time in nanoseconds until which its membership is known to be
    /// valid.
    good_until: AtomicU64,
    /// Whether all sessions must stop, so that another process can continue them.
    is_handing_over: AtomicBool,
}

impl Default for SharedNodeState {
    fn default() -> Self {
        Self {
            domain: OnceLock::new(),
            borrower: Borrower::default(),
            reads_directly: AtomicBool::new(false),
            serves_callers: AtomicBool::new(false),
            epoch: AtomicU32::new(0),
            standalone_view: RwLock::default(),
            adopted: watch::Sender::new(None),
            view: RwLock::default(),
            withheld: AtomicUsize::new(0),
            good_until: AtomicU64::new(u64::MAX),
            is_handing_over: AtomicBool::new(false),
        }
    }
}

impl SharedNodeState {
    /// Returns the domain, or `None` if it is no longer in use.
    pub(crate) fn domain(&self) -> Option<Domain> {
        self.domain.get()?.upgrade()
    }

    /// Returns the epoch to send in each packet.
    pub(crate) fn epoch(&self) -> u32 {
        self.epoch.load(Ordering::Acquire)
    }

    pub(crate) fn set_epoch(&self, epoch: u32) {
        self.epoch.fetch_max(epoch, Ordering::AcqRel);
    }

    /// Makes this debtor's later packets carry the epoch of `view`.
    pub(crate) fn enter_view(&self, view: &Arc<View>) {
        // A thread that reads the new epoch must also find the new view.
        *self.standalone_view.write().unpoisoned() = view.is_standalone().then(|| Arc::clone(view));
        self.set_epoch(view.epoch());
    }

    /// Limits the `epoch` of a hello for the registration `reg` to the views that may have had that
    /// registration.
    ///
    /// A restarted standalone server takes its own epoch with an earlier registration as the sign
    /// of a running clone of its disk, and enters another epoch.
    #[cold]
    fn epoch_of_hello(&self, epoch: u32, reg: u64) -> u32 {
        let is_expected = |view: &View| view.members().iter().any(|member| member.reg == reg);
        match &*self.standalone_view.read().unpoisoned() {
            Some(view) if reg != 0 && !is_expected(view) => {
                epoch.min(view.epoch().saturating_sub(1))
            }
            Some(_) | None => epoch,
        }
    }

    /// Records that the view of `epoch` has been adopted. Packets from later epochs wait until
    /// their view is adopted.
    pub(crate) fn set_adopted(&self, epoch: u32) {
        self.adopted.send_replace(Some(epoch));
    }

    /// Makes packets wait for their view, even before the first view has been adopted.
    pub(crate) fn expect_views(&self) {
        self.adopted
            .send_modify(|adopted| *adopted = adopted.or(Some(0)));
    }

    /// Returns `true` if a packet from `epoch` must wait for its view to be adopted.
    pub(crate) fn has_to_adopt(&self, epoch: u32) -> bool {
        self.adopted.borrow().is_some_and(|adopted| adopted < epoch)
    }

    /// Waits until packets from `epoch` can be processed. Cancel safe.
    pub(crate) async fn adopted(&self, epoch: u32) {
        let mut adopted = self.adopted.subscribe();
        // This cannot fail, because `self` owns the sender.
        let is_adopted = |adopted: &Option<u32>| adopted.is_none_or(|adopted| adopted >= epoch);
        let _ = adopted.wait_for(is_adopted).await;
    }

    /// Sets the current cluster view. Each debtor receives the view before any packet from the
    /// view's epoch.
    pub(crate) fn set_view(&self, view: &Arc<View>) {
        *self.view.write().unpoisoned() = Some(Arc::clone(view));
    }

    /// Returns the view to send to debtors if it is newer than `epoch`.
    pub(crate) fn view_after(&self, epoch: u32) -> Option<Arc<View>> {
        let view = self.view.read().unpoisoned();
        view.as_ref().filter(|view| view.epoch() > epoch).cloned()
    }

    /// Advances the service time to `stamp`, which comes from a packet header.
    pub(crate) fn observe(&self, stamp: Stamp) {
        if let Some(domain) = self.domain() {
            Driver::of(&domain).observe_stamp(stamp.min(STAMP_MAX));
        }
    }

    /// Adopts the current service time of a creditor.
    pub(crate) fn follow(&self, time: Stamp) {
        if let Some(domain) = self.domain() {
            Driver::of(&domain).follow_stamp(time);
        }
    }

    /// Invalidates all borrowed credit. Each later `Bye` to a creditor is a final close.
    pub(crate) fn end_leases(&self) {
        self.borrower.end_leases(self.domain().as_ref());
    }

    /// Makes each session stop when its task next runs.
    pub(crate) fn begin_handover(&self) {
        // Relaxed: the caller then reads the peer table, whose lock orders this store before the
        // start of any later session.
        self.is_handing_over.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.is_handing_over.load(Ordering::Relaxed)
    }

    /// Returns `true` if this node must not renew any debtor's lease.
    pub(crate) fn is_suspended(&self) -> bool {
        // Acquire pairs with the releases in `RenewalHold::withhold` and `set_good_until`.
        self.withheld.load(Ordering::Acquire) > 0
            || read_lease_clock().as_nanos() >= self.good_until.load(Ordering::Acquire)
    }

    /// Returns `true` if a debtor with this identity is the proxy of this relay.
    pub(crate) fn is_proxy(&self, debtor: &Identity) -> bool {
        self.serves_callers.load(Ordering::Relaxed) && debtor.is_own_process()
    }

    /// Decides whether and for how long this node may renew the lease of `debtor`.
    pub(crate) fn membership(&self, debtor: &Peer, terms: LeaseTerms) -> Membership {
        if self.is_suspended() {
            return Membership::Suspended;
        }
        if self.is_proxy(&debtor.identity) {
            // The proxy limits each caller by the lease that covers the caller's own lock.
            return Membership::Good;
        }

        let longest = LeaseTerms::wait(terms.length());
        let lease = |domain| Driver::of(&domain).lease_for(debtor.id, longest);
        match self.domain().map(lease) {
            Some(None) => Membership::Good,
            Some(Some(duration)) => Membership::Within(duration),
            // The domain is no longer used, so the node is stopping.
            None => Membership::Suspended,
        }
    }

    /// Sets the time at which the membership expires. After that, lease renewals are not answered.
    pub(crate) fn set_good_until(&self, until: Time) {
        self.good_until.store(until.as_nanos(), Ordering::Release);
    }

    /// Wraps `body` in a packet of `epoch`. Handshakes and renewals carry the current time, and
    /// other packets carry the highest timestamp seen, which needs no clock read.
    #[inline]
    pub(crate) fn packet(&self, mut epoch: u32, body: Body) -> Packet {
        if let Body::Hello(hello) = &body {
            epoch = self.epoch_of_hello(epoch, hello.reg);
        }

        let (stamp, wall_nanos) = match (&body, self.domain()) {
            // A hello has no timestamp, because the debtor does not follow the service time yet.
            (Body::Hello(_), _) | (_, None) => (Stamp(0), 0),
            (
                Body::Welcome(_)
                | Body::View(_)
                | Body::Renew { .. }
                | Body::RenewIdle { .. }
                | Body::RenewAck { .. },
                Some(domain),
            ) => (
                Driver::of(&domain).current_stamp(),
                stamp_now().as_nanos().max(1),
            ),
            (_, Some(domain)) => (Driver::of(&domain).stamps().highest(), 0),
        };
        Packet {
            epoch,
            stamp,
            wall_nanos,
            body,
        }
    }
}
