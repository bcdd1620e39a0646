//! A member's links to the other members. Messages travel over the members' sessions, or through
//! the cluster coordinator while a link is broken.

use std::collections::BTreeMap;
use std::sync::Mutex;
#[cfg(feature = "etcd")]
use std::sync::OnceLock;
use std::time::Duration;

#[cfg(feature = "etcd")]
use rm_core::handover::report::MemberNote;
use rm_core::handover::report::Report;
use rm_core::runtime::Host as _;
use rm_core::time::Time;
use rm_core::view::{Member, RootId};
use rm_process::{Unpoisoned as _, escape_name};
use rm_protocol::cluster::{Lender, Route};
use rm_protocol::session::packet::Body;

use super::lost_members::LostMembers;
use crate::context::warning_kind::BROKEN_LINK;
#[cfg(feature = "etcd")]
use crate::etcd::{EtcdHandle, MemberTraffic};
use crate::peer::Peer;
use crate::server::Server;

const LOG_TARGET: &str = "rm_net::server::links";

/// How long a member may lack a session with another member before the link counts as broken.
const BROKEN_AFTER: Duration = Duration::from_secs(2);

/// The state of a member's links.
#[derive(Debug, Default)]
pub(in crate::server) struct MemberLinks {
    /// The reports that arrived before their view was adopted. There is at most one per member,
    /// because a member sends the second part of its report only after an acknowledgment.
    early_reports: Mutex<BTreeMap<RootId, (Route, Body)>>,
    /// The time since which this node has had no session with each member.
    down_since: Mutex<BTreeMap<RootId, Time>>,
    /// A warning for each joining node that this member has failed to reach.
    unreached: Mutex<Vec<String>>,
    pub(super) lost: Mutex<LostMembers>,
    #[cfg(feature = "etcd")]
    coordinator: OnceLock<EtcdHandle>,
    /// Set once the coordinator has been notified of a session from another machine.
    #[cfg(feature = "etcd")]
    contacted: OnceLock<()>,
}

impl Server {
    /// Handles another member's report. The report is authentic, because it arrives over the
    /// session in which that member is the creditor.
    pub(crate) fn on_report(&self, from: RootId, report: Report) {
        #[cfg(feature = "etcd")]
        if let Some(MemberNote::Promise(message)) = report.note
            && let Some(coordinator) = self.links.coordinator.get()
        {
            return coordinator.on_promise_message(from, message);
        }
        self.on_member_message(from, Route::Direct, Body::Report(report));
    }

    /// Passes a message to the lender and sends the response. A report for a view that this node
    /// has not adopted yet is stored until then, because the sender will not resend it soon.
    pub(crate) fn on_member_message(&self, from: RootId, route: Route, body: Body) {
        let Some(mut lender) = self.lender() else {
            return;
        };

        let epoch = lender.view().map_or(0, |view| view.epoch());
        if matches!(&body, Body::Report(report) if report.epoch > epoch) {
            let mut early = self.links.early_reports.lock().unpoisoned();
            early.insert(from, (route, body));
            return;
        }

        let had_detour = lender.has_detour_to(from);
        let answer = lender.on_message(self.context.now(), from, route, body);
        let is_new_detour = !had_detour && lender.has_detour_to(from);
        drop(lender);

        if is_new_detour
            && let Some(member) = self.view().as_ref().and_then(|view| view.member(from))
        {
            let member = escape_name(&member.name);
            tracing::warn!(target: LOG_TARGET, %member, "the member does not respond directly: sending its messages through etcd");
        }
        if let Some(answer) = answer {
            self.send_to_member(from, route, answer);
        }
        self.context.lender_changed.notify_one();
    }

    /// Handles the reports that were waiting for a view.
    pub(super) fn deliver_early_reports(&self) {
        let early = std::mem::take(&mut *self.links.early_reports.lock().unpoisoned());
        for (from, (route, report)) in early {
            self.on_member_message(from, route, report);
        }
    }

    pub(super) fn send_to_member(&self, to: RootId, route: Route, body: Body) {
        #[cfg(feature = "etcd")]
        if let (Route::Detour, Some(coordinator)) = (route, self.links.coordinator.get()) {
            return coordinator.send_detour(self.config.reg, to, body);
        }
        if route == Route::Direct {
            self.send_on_session(to, &body);
        }
    }

    /// Sends a packet to another member. It uses the session in which this node is the creditor,
    /// because that session identifies the sender. If there is no connection, the lender resends
    /// the packet on the next connection. If the queue is full, the lender resends it after a
    /// delay.
    fn send_on_session(&self, to: RootId, body: &Body) {
        for peer in &self.context.peers.of_node(to.node) {
            if self.check_member(peer).is_ok() {
                peer.send_out_of_band(body.clone());
            }
        }
    }

    /// Handles a new connection from a debtor. If the debtor is another cluster member, notifies
    /// the lender.
    pub(in crate::server) fn on_debtor_connected(&self, peer: &Peer) {
        #[cfg(feature = "etcd")]
        self.note_contact(peer);

        let view = self.view();
        let members = view.iter().flat_map(|view| view.members());
        let mut ids = members.map(Member::id);
        if let Some(member) = ids.find(|id| id.node == peer.incarnation.node)
            && self.check_member(peer).is_ok()
            && let Some(mut lender) = self.lender()
        {
            lender.on_connected(member);
            self.context.lender_changed.notify_one();
        }
    }

    /// Returns a warning for each member that has left without a drain, and is still missing.
    pub(in crate::server) fn lost_members(&self) -> Vec<String> {
        self.links.lost.lock().unpoisoned().warnings().collect()
    }

    /// Returns a warning for each broken link. Both ends of a link produce the same text.
    pub(in crate::server) fn broken_links(&self, lender: &Lender, now: Time) -> Vec<String> {
        let down_since = self.links.down_since.lock().unpoisoned();
        let is_broken = |member: &&Member| {
            let since = down_since.get(&member.id());
            lender.has_detour_to(member.id())
                || since.is_some_and(|&since| now.since(since) > BROKEN_AFTER)
        };
        let warning = |member: &Member| {
            let other = String::from_utf8_lossy(&member.name);
            let mut ends = [&*self.context.name, &*other];
            ends.sort_unstable();
            format!("{BROKEN_LINK}{} is broken", ends.join(" and "))
        };

        let members = lender.view().into_iter().flat_map(|view| view.members());
        let unreached = self.links.unreached.lock().unpoisoned().clone();
        let broken = members.filter(is_broken).map(warning);
        broken.chain(unreached).collect()
    }
}

#[cfg(feature = "etcd")]
impl Server {
    /// Connects the lender to the cluster coordinator. Call this before the first view.
    pub(crate) fn use_coordinator(&self, coordinator: EtcdHandle) {
        let _ = self.links.coordinator.set(coordinator);
    }

    /// Notifies the coordinator of the first debtor that shows this server to be reachable.
    /// Another member always counts, because a cluster may run on one machine or behind proxies.
    pub(super) fn note_contact(&self, peer: &Peer) {
        let node = peer.incarnation.node;
        if let Some(coordinator) = self.links.coordinator.get()
            && self.links.contacted.get().is_none()
            && node != self.context.incarnation.node
            && (self.is_member_name(node) || peer.is_remote())
            && coordinator.on_contacted(self.config.reg)
        {
            let _ = self.links.contacted.set(());
        }
    }

    /// Handles a message from the cluster coordinator's driver.
    pub(crate) fn on_traffic(&self, traffic: MemberTraffic) {
        match traffic {
            MemberTraffic::Received(from, body) => {
                self.on_member_message(from, Route::Detour, *body)
            }
            MemberTraffic::Promise(to, message) => {
                let report = Report::of_note(self.config.reg, MemberNote::Promise(message));
                self.send_on_session(to, &Body::Report(report));
            }
        }
    }

    /// Records the other members with which this node has no session. Call this periodically.
    pub(crate) fn check_links(&self, is_down: impl Fn(RootId) -> bool) {
        let (now, view) = (self.context.now(), self.view());
        let members = view.iter().flat_map(|view| view.members()).map(Member::id);
        let down: Vec<_> = members
            .filter(|&id| id.reg != self.config.reg && is_down(id))
            .collect();

        let mut down_since = self.links.down_since.lock().unpoisoned();
        down_since.retain(|id, _| down.contains(id));
        for id in down {
            down_since.entry(id).or_insert(now);
        }
    }

    /// Replaces the warnings about joining nodes, and logs the new ones.
    pub(crate) fn warn_of_unreached(&self, warnings: Vec<String>) {
        let mut unreached = self.links.unreached.lock().unpoisoned();
        for why in warnings.iter().filter(|why| !unreached.contains(why)) {
            tracing::warn!(target: LOG_TARGET, why, "a server cannot join the cluster yet");
        }
        *unreached = warnings;
    }
}
