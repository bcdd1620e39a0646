//! The faults after which a waiting request may be overtaken, until the root recalls for it again.
//!
//! * A member crashes or leaves without a handover, or the root is down.
//! * A node cannot reach the root, or its messages wait behind the claims of other locks.
//! * A node may lose its session or its claim.
//! * A relay withholds credit, because its own lease could end before its client's lease.
//! * A standalone server has stopped without closing its connections, and a node has yet to notice.
//! * A fault delays a move, so that a waiter may need more than a second to reconnect.

use core::time::Duration;

use rm_core::id::NodeId;
use rm_core::owner::Owner;
use rm_core::resource::ResourceType;
use rm_core::time::Time;

use super::super::process::Process;
use super::super::world::World;
use super::RECONNECTION;

/// Maximum time in which a client that keeps its place notices a restart.
const NOTICE_MAX: Duration = Duration::from_millis(400);

impl<T: ResourceType> World<T> {
    /// Returns `true` if the root of `resource` is not active, or a node has yet to ask it.
    pub(in crate::failover) fn is_moving(&self, resource: usize) -> bool {
        let current = self.last_view.as_ref().map(|view| view.epoch());
        let mut lives = self.processes.iter().flat_map(|process| &process.live);
        let is_behind = lives.any(|live| {
            let known = live.borrower.domain.view().map(|view| view.epoch());
            let has_no_root = |owner: &Owner<T>| {
                owner.has_claim() || (owner.creditor().is_none() && owner.waiting().len() > 0)
            };
            known < current || live.handles[resource].with_owner(has_no_root)
        });

        let root = self.root_process(resource);
        is_behind || !root.is_some_and(|root| self.is_active_in_view(root))
    }

    /// Returns `true` if a present or recent fault may let a request for `resource` be overtaken.
    pub(in crate::failover) fn may_lose_places(&self, resource: usize, is_moving: bool) -> bool {
        let Some(root) = self.root_process(resource) else {
            return true;
        };
        let may_lose_session = self.now < self.excuses.claims_unfinished_until;

        // A clean restart breaks every connection, which is no fault if the clients notice soon.
        let reconnected_at = match self.excuses.saved_at {
            Some(at) => at.after(NOTICE_MAX + RECONNECTION),
            None => Time::ZERO,
        };

        let is_cut_off = |process: &Process<T>, member: usize| {
            let excuses = &self.excuses.processes[process.index];
            let node = NodeId::of_name(&self.processes[member].name);
            process.live.as_ref().is_some_and(|live| {
                self.now < process.paused_until
                    || live.borrower.is_stalled(process.clock.read(self.now))
                    || live.borrower.fake_host.is_congested()
                    || live.borrower.withholds(node)
                    || excuses.was_cut_off(member, self.now.max(reconnected_at))
            })
        };
        let is_unreachable = |member| {
            self.processes
                .iter()
                .any(|process| is_cut_off(process, member))
        };
        let is_delayed = || {
            self.is_change_delayed()
                || self.has_slow_members()
                || self.listed_members().any(is_unreachable)
        };

        may_lose_session
            || self.now < self.excuses.server_silent_until
            || self.has_failed(root)
            || is_unreachable(root)
            || (is_moving && is_delayed())
    }
}
