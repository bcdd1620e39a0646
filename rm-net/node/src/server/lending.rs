//! The server as a member: views, reports, and until when it may lend.
//!
//! [`Lender`] decides; here is what it needs: the sessions' leases, the way to the debtors, and time. Its lock is held
//! while resources are visited, and taken with no other lock held; wakers are not run under it, since a member's
//! lender has no holds of its own. (A server that stands alone has, but no view takes anything from it.) So neither a renewal nor
//! a hello waits for it: they ask the context for the membership, and by the view that was adopted last.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use rm_core::cluster::{Adopted, Frozen, Lender, Report, SavedLedgers};
use rm_core::id::{Party, PeerId};
use rm_core::runtime::Host as _;
use rm_core::session::packet::Body;
use rm_core::time::Time;
use rm_core::view::{RootId, View};
use rm_process::Unpoisoned as _;

use super::Server;
use crate::peer::Peer;

/// Whoever asks for a session waits so long until another member knows of it. A member that answers nobody is out of the view by
/// then, or has another one.
const LIST_PATIENCE: Duration = Duration::from_secs(8);

/// The lender's timer is looked at this often, whatever it was set to: a timer may stand still while the machine sleeps.
const NAP: Duration = Duration::from_millis(250);

impl Server {
    pub(crate) fn lender(&self) -> Option<MutexGuard<'_, Lender>> {
        let lender = self.lender.as_ref()?;
        Some(lender.lock().unpoisoned())
    }

    /// A view: every debtor is told before any packet of its epoch, then the lender adopts it.
    pub(crate) fn adopt(&self, view: &Arc<View>) -> Adopted {
        let Some(mut lender) = self.lender() else {
            return Adopted::Known;
        };
        if lender
            .view()
            .is_some_and(|known| known.epoch() >= view.epoch())
        {
            return Adopted::Known;
        }
        // First: what is answered from here on is answered under the new epoch.
        self.context.standing.set_view(view);
        let adopted = lender.adopt(self.context.now(), view, &|peer| self.frozen(peer));
        if adopted == Adopted::Present {
            *self.adopted() = Some(Arc::clone(view));
        }
        drop(lender);
        self.context.operators.count_view();
        self.context.standing.set_adopted(view.epoch());
        let early = std::mem::take(&mut *self.early_reports());
        for (from, report) in early {
            self.on_report(from, report);
        }
        self.listed.notify_waiters();
        for peer in self.context.peers.all() {
            peer.flush();
        }
        self.lender_changed.notify_one();
        adopted
    }

    /// The only member enters a new epoch, because the numbers of the present one run out: nothing moves.
    pub(super) fn enter(&self, epoch: u32) {
        let present = self.lender().and_then(|lender| lender.view().cloned());
        let next = present.and_then(|view| {
            let (lease, members) = (view.lease().length(), view.members().to_vec());
            let next = View::new(epoch, lease, members).ok()?;
            Some(Arc::new(next.founded_in(view.founded())))
        });
        if let Some(next) = next {
            self.context.standing.set_epoch(epoch);
            // It cannot be evicted.
            let _ = self.adopt(&next);
        }
    }

    /// Tells the lender of a view that precedes its first one.
    #[cfg(feature = "etcd")]
    pub(crate) fn observe(&self, view: &View) {
        if let Some(mut lender) = self.lender() {
            lender.observe(view);
        }
    }

    /// Stops granting and returns all ledgers, if this server is the only root.
    pub(crate) fn save(&self) -> Option<SavedLedgers> {
        let mut lender = self.lender()?;
        lender.save(self.context.now(), &|peer| self.frozen(peer))
    }

    fn frozen(&self, peer: PeerId) -> Option<Frozen> {
        let peer = self.context.peers.get(peer)?;
        let until = peer.take_back_at()?;
        let party = peer.party;
        Some(Frozen { party, until })
    }

    /// The own membership is good until then.
    pub(crate) fn on_good_until(&self, until: Time) {
        self.context.standing.set_good_until(until);
        // Renewals had to wait for that, and do not wait for the lender as well.
        for peer in self.context.peers.all() {
            peer.flush();
        }
        if let Some(mut lender) = self.lender() {
            lender.on_good_until(self.context.now(), until);
        }
        self.lender_changed.notify_one();
    }

    /// Another member tells of a view. It is its own word: over the session in which it is the creditor.
    ///
    /// That may be a view which this one has yet to adopt: the report is kept until then, since it is not said again soon.
    pub(crate) fn on_report(&self, from: RootId, report: Report) {
        let Some(mut lender) = self.lender() else {
            return;
        };
        if lender.view().is_none_or(|view| view.epoch() < report.epoch) {
            self.early_reports().insert(from, report);
            return;
        }
        let answer = lender.on_report(self.context.now(), from, report);
        drop(lender);
        if let Some(answer) = answer {
            self.tell(from, &answer);
            self.lender_changed.notify_one();
        }
    }

    /// The reports of a view that is still to be adopted: one of each member, which tells the next part once it has an answer.
    fn early_reports(&self) -> MutexGuard<'_, BTreeMap<RootId, Report>> {
        let early = self.early_reports.lock();
        early.unpoisoned()
    }

    /// Says something to another member, over the session in which this one is the creditor: so it knows who speaks. Without
    /// a connection it is said over the next one; without room, after a while.
    fn tell(&self, to: RootId, body: &Body) {
        let peers = self.context.peers.all();
        for peer in peers.iter().filter(|peer| peer.party.node == to.node) {
            if self.check_member(peer).is_err() {
                continue;
            }
            peer.say(body.clone());
        }
    }

    /// There is a connection with a debtor: perhaps with another member's borrower.
    pub(super) fn on_debtor_connected(&self, peer: &Peer) {
        let view = self.view();
        let members = view.iter().flat_map(|view| view.members());
        let member = members
            .map(|member| member.id())
            .find(|id| id.node == peer.party.node);
        let member = member.filter(|_| self.check_member(peer).is_ok());
        if let (Some(member), Some(mut lender)) = (member, self.lender()) {
            lender.on_connected(member);
            self.lender_changed.notify_one();
        }
    }

    /// Another member has heard a part of what this one told.
    pub(crate) fn on_report_ack(
        &self,
        from: RootId,
        (epoch, part, is_active): (u32, u32, bool),
        borrowers: Option<u64>,
    ) {
        if let Some(mut lender) = self.lender() {
            lender.on_report_ack(from, epoch, part, is_active);
            if let Some(next) = borrowers {
                lender.on_borrowers_ack(from, epoch, next);
            }
        }
        self.listed.notify_waiters();
        self.lender_changed.notify_one();
    }

    /// Returns whether heirs of this member have to know of a run: not of one that uses nothing, and would be waited for in vain as it died
    /// with the member.
    fn is_counted(&self, party: Party) -> bool {
        self.idle != Some(party)
    }

    /// A run asks for a session. Waits until another member knows of it, so that heirs of this one can go by it. Returns whether
    /// one does.
    pub(super) async fn announce(&self, party: Party) -> bool {
        if !self.is_counted(party) {
            return true;
        }
        let now = self.context.now();
        if self
            .lender()
            .is_none_or(|mut lender| lender.on_borrower(now, party))
        {
            return true;
        }
        self.lender_changed.notify_one();
        let is_listed = async {
            loop {
                let changed = self.listed.notified();
                if self.lender().is_none_or(|lender| lender.is_listed(party)) {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(LIST_PATIENCE, is_listed).await.is_ok()
    }

    /// A run that was announced got a session.
    pub(super) fn on_session(&self, party: Party) {
        if let Some(mut lender) = self.lender().filter(|_| self.is_counted(party)) {
            lender.on_session(party);
        }
    }

    /// A run has one session less, and what was lent over that session is back.
    pub(super) fn on_session_over(&self, party: Party) {
        if let Some(mut lender) = self.lender().filter(|_| self.is_counted(party)) {
            lender.on_session_over(party);
            self.lender_changed.notify_one();
        }
    }

    /// A run that was announced got no session.
    pub(super) fn on_no_session(&self, party: Party) {
        if let Some(mut lender) = self.lender().filter(|_| self.is_counted(party)) {
            lender.on_borrower_refused(party);
            self.lender_changed.notify_one();
        }
    }

    /// Returns whether another view would help those who wait for a session.
    #[cfg(feature = "etcd")]
    pub(crate) fn needs_epoch(&self) -> bool {
        let now = self.context.now();
        self.lender().is_some_and(|lender| lender.needs_epoch(now))
    }

    /// Does what the lender does for time, and says to other members what they are to be told. Until the server ends.
    pub(crate) async fn run_lender(self: Arc<Self>) {
        loop {
            let now = self.context.now();
            let (due, reports) = {
                let Some(mut lender) = self.lender() else {
                    return;
                };
                lender.on_tick(now);
                let view = lender.view().cloned();
                let members = view.iter().flat_map(|view| view.members());
                let mut reports = Vec::new();
                for id in members.map(|member| member.id()) {
                    while let Some(report) = lender.say(now, id) {
                        reports.push((id, report));
                    }
                }
                (lender.next_tick(), reports)
            };
            for (to, report) in reports {
                self.tell(to, &report);
            }
            let left = due
                .map_or(NAP, |due| due.since(self.context.now()))
                .min(NAP);
            tokio::select! {
                () = tokio::time::sleep(left) => {}
                () = self.lender_changed.notified() => {}
                () = self.context.ended.cancelled() => return,
            }
        }
    }

    /// The view that its lender has adopted.
    pub(crate) fn view(&self) -> Option<Arc<View>> {
        self.adopted().clone()
    }

    /// Held for moments only.
    fn adopted(&self) -> MutexGuard<'_, Option<Arc<View>>> {
        self.adopted.lock().unpoisoned()
    }

    /// Returns whether all that its lender gave away was taken over.
    #[cfg(feature = "etcd")]
    pub(crate) fn is_relieved(&self) -> bool {
        self.lender().is_some_and(|lender| lender.is_relieved())
    }

    /// Ends a server that is a member no more: its sessions and tasks end, without a word to anybody.
    #[cfg(feature = "etcd")]
    pub(crate) fn end(&self) {
        self.context.stopping.cancel();
        self.context.ended.cancel();
    }

    /// The time for which something that this server knows nothing of may still be in somebody's hands.
    pub(crate) fn grace(&self) -> Duration {
        let now = self.context.now();
        self.lender()
            .map_or(Duration::ZERO, |lender| lender.grace(now))
    }
}
