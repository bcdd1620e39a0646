//! The server's role as a cluster member. The server adopts views, exchanges reports with the other
//! members, and tracks how long it may lend.
//!
//! [`Lender`] makes the decisions. This module provides it with lease deadlines and the current
//! time, and delivers its messages.
//!
//! The lender's lock is held while resources are visited, and is taken only when no other lock is
//! held. No wakers run under the lock, because a member's lender has no local lock holders. (A
//! standalone server does, but no view takes resources away from it.) Renewals and `Hello` packets
//! never wait for the lock. They read the membership from the context and use a copy of the last
//! adopted view.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use rm_core::id::PeerId;
use rm_core::item::OrphanRenewal;
use rm_core::runtime::Host as _;
use rm_core::time::Time;
use rm_core::view::View;
use rm_process::Unpoisoned as _;
use rm_protocol::cluster::{Adopted, Frozen, Lender, Route, SavedLedgers};
use rm_protocol::session::packet::Body;

use super::Server;
use crate::peer::Peer;

pub(crate) mod awaited;
pub(crate) mod links;
mod lost_members;

/// Maximum interval between checks of the lender's deadline, because timers may stop while the
/// machine is suspended.
const SLEEP_MAX: Duration = Duration::from_millis(250);

impl Server {
    pub(crate) fn lender(&self) -> Option<MutexGuard<'_, Lender>> {
        let lender = self.lender.as_ref()?;
        Some(lender.lock().unpoisoned())
    }

    /// Adopts a view. Every debtor receives the view before any packet of its epoch.
    pub(crate) fn adopt(&self, view: &Arc<View>) -> Adopted {
        let Some(mut lender) = self.lender() else {
            return Adopted::Known;
        };
        let known = lender.view();
        if known.is_some_and(|known| known.epoch() >= view.epoch()) {
            return Adopted::Known;
        }

        // Publish the view first, so that all later responses carry the new epoch.
        self.context.node_state.set_view(view);
        let adopted = lender.adopt(self.context.now(), view, &|peer| self.freeze_lease(peer));
        if adopted == Adopted::Present {
            let previous = self.adopted().replace(Arc::clone(view));
            if let Some(previous) = previous {
                self.links.lost.lock().unpoisoned().on_view(&previous, view);
            }
        }
        drop(lender);

        // Only now may the sessions deliver the packets that have waited for this view.
        self.context.operators.count_view();
        self.context.node_state.set_adopted(view.epoch());
        self.deliver_early_reports();
        for peer in self.context.peers.all() {
            peer.flush();
            // A new member may have opened its session while it was a candidate.
            #[cfg(feature = "etcd")]
            self.note_contact(&peer);
        }
        self.context.lender_changed.notify_one();
        adopted
    }

    /// Moves a standalone server to a new epoch. The server remains the root of every resource.
    pub(super) fn enter_epoch(&self, epoch: u32) {
        let current = self.lender().and_then(|lender| lender.view().cloned());
        let next = current.and_then(|view| {
            let (lease, members) = (view.lease().length(), view.members().to_vec());
            let next = View::new(epoch, lease, members).ok()?;
            let next = next.founded_in(view.founded()).with_origin(view.origin());
            Some(Arc::new(next.with_ancestors(view.ancestors())))
        });
        if let Some(next) = next {
            self.context.node_state.set_epoch(epoch);
            // The only member cannot be evicted.
            let _ = self.adopt(&next);
        }
    }

    /// Passes the lender a view from before this node joined the cluster.
    #[cfg(feature = "etcd")]
    pub(crate) fn observe(&self, view: &View) {
        if let Some(mut lender) = self.lender() {
            lender.observe(view);
        }
    }

    /// Stops granting credit and returns all ledgers (the per-resource loan records), if this
    /// server is the only root.
    pub(crate) fn save(&self) -> Option<SavedLedgers> {
        let mut lender = self.lender()?;
        lender.save(self.context.now(), &|peer| self.freeze_lease(peer))
    }

    /// Returns the debtor of a session, and the time at which its loans would be reclaimed.
    fn freeze_lease(&self, peer: PeerId) -> Option<Frozen> {
        let peer = self.context.peers.get(peer)?;
        let until = peer.take_back_at()?;
        let party = peer.incarnation;
        Some(Frozen { party, until })
    }

    /// Answers a debtor's request to renew its orphaned loans, if the lender agrees.
    pub(super) fn renew_orphans(&self, peer: &Peer, request: OrphanRenewal) {
        let parties = self.freeze_lease(peer.id).zip(self.lender());
        let is_agreed = parties.is_some_and(|(debtor, mut lender)| {
            lender.renew_orphans(self.context.now(), debtor.party, request.epoch)
        });
        if is_agreed {
            peer.send_out_of_band(Body::RenewOrphans(request));
        }
    }

    /// Allows lease renewals until `until`, without waiting for the lender's lock.
    pub(crate) fn renew_until(&self, until: Time) {
        self.context.node_state.set_good_until(until);
        // Answer the renewals that were waiting for the membership to be extended.
        for peer in self.context.peers.all() {
            peer.flush();
        }
    }

    /// Records that this node's membership is valid until `until`.
    pub(crate) fn on_good_until(&self, until: Time) {
        self.renew_until(until);
        if let Some(mut lender) = self.lender() {
            lender.on_good_until(self.context.now(), until);
        }
        self.context.lender_changed.notify_one();
    }

    /// Returns `true` if a new view would release grants that no other member records.
    #[cfg(feature = "etcd")]
    pub(crate) fn needs_epoch(&self) -> bool {
        let now = self.context.now();
        self.lender().is_some_and(|lender| lender.needs_epoch(now))
    }

    /// Runs the lender's timers and sends its reports to other members until the server ends.
    pub(crate) async fn run_lender(self: Arc<Self>) {
        let mut awaited_log = awaited::AwaitedLog::default();
        loop {
            let now = self.context.now();
            let (due, reports) = {
                let Some(mut lender) = self.lender() else {
                    return;
                };
                lender.on_tick(now);
                awaited_log.update(&self, &lender, now);

                let view = lender.view().cloned();
                let members = view.iter().flat_map(|view| view.members());
                let mut reports = Vec::new();
                for id in members.map(|member| member.id()) {
                    while let Some(report) = lender.say(now, id) {
                        let detour = lender.detour(now, id, &report);
                        reports.push((id, Route::Direct, report));
                        reports.extend(detour.map(|body| (id, Route::Detour, body)));
                    }
                }
                (lender.next_tick(), reports)
            };

            // Send after unlocking the lender, because a write takes the locks of a session.
            for (to, route, report) in reports {
                self.send_to_member(to, route, report);
            }

            let left = due.map_or(SLEEP_MAX, |due| due.since(self.context.now()));
            tokio::select! {
                () = tokio::time::sleep(left.min(SLEEP_MAX)) => {}
                () = self.context.lender_changed.notified() => {}
                () = self.context.ended.cancelled() => return,
            }
        }
    }

    /// Returns the view that the lender has adopted.
    pub(crate) fn view(&self) -> Option<Arc<View>> {
        self.adopted().clone()
    }

    /// Locks the copy of the adopted view. The lock must be held only briefly.
    fn adopted(&self) -> MutexGuard<'_, Option<Arc<View>>> {
        self.adopted.lock().unpoisoned()
    }

    /// Returns `true` if other members have taken over everything that the lender handed off.
    #[cfg(feature = "etcd")]
    pub(crate) fn is_handed_over(&self) -> bool {
        self.lender().is_some_and(|lender| lender.is_handed_over())
    }

    /// Ends the sessions and tasks of a server that is no longer a member, without notifying any
    /// peer.
    #[cfg(feature = "etcd")]
    pub(crate) fn end(&self) {
        self.context.stopping.cancel();
        self.context.ended.cancel();
    }

    /// Returns the remaining grace period, during which clients may still hold credit that this
    /// server does not know about.
    pub(crate) fn grace(&self) -> Duration {
        let now = self.context.now();
        self.lender()
            .map_or(Duration::ZERO, |lender| lender.grace(now))
    }
}
