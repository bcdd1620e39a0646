//! Answers queries about whether a hold (an acquired lock, identified by its fencing token) is
//! still live.
//!
//! The query travels up to the resource's root server, and from there down to the debtors that
//! currently have loans. If the root has revoked the loan that backs a hold, the hold is not found,
//! even if its holder has not noticed the loss.

use std::sync::Arc;

use rm_core::inspect::{Answer, NodeRole, NodeState};
use rm_core::runtime::{HoldQuery, HoldState};
use rm_core::session::packet::Body;

use super::Server;
use crate::context::hold_checks::{self, DEBTOR_WAIT, RELAY_WAIT};
use crate::peer::Peer;
use crate::sys::task::TaskSet;

impl Server {
    pub(crate) fn on_hold_check(self: &Arc<Self>, peer: &Arc<Peer>, id: u64, query: HoldQuery) {
        let Ok(permit) = Arc::clone(&peer.queries).try_acquire_owned() else {
            peer.say(hold_checks::reply(id, query, HoldState::Unknown));
            return;
        };
        let (server, peer) = (Arc::clone(self), Arc::clone(peer));
        self.context.executor.spawn(async move {
            let state = server.check_hold(&peer, query.clone()).await;
            drop(permit);
            peer.say(state.map_or_else(
                || {
                    let text = "the root does not allow this relay to inspect the lock".into();
                    let answer = Answer::NotAllowed { text };
                    Body::Inspected { id, answer }
                },
                |state| hold_checks::reply(id, query, state),
            ));
        });
    }

    async fn check_hold(&self, asker: &Peer, query: HoldQuery) -> Option<HoldState> {
        let Some(domain) = self.context.domain() else {
            return Some(HoldState::Unknown);
        };
        let is_from_debtor = asker.is_creditor();
        if is_from_debtor && !self.may_lock(asker, query.type_id, &query.key) {
            // A caller without access cannot be the holder. This answer reveals nothing about the
            // lock.
            return Some(HoldState::Superseded(u64::MAX));
        }
        if is_from_debtor && self.role == NodeRole::Relay {
            return hold_checks::ask_root(&self.context, &domain, query, RELAY_WAIT).await;
        }
        let is_complete = !is_from_debtor || self.knows_all_loans(&query);
        let (mut state, mut debtors) = domain.check_hold(&query);
        let wait = if is_from_debtor {
            DEBTOR_WAIT
        } else {
            DEBTOR_WAIT / 2
        };
        // Ask the requester first. It is usually the holder, and a shared lock may have very many
        // other debtors.
        if let Some(place) = debtors.iter().position(|debtor| *debtor == asker.id) {
            state = state.and(
                self.ask_about_hold(vec![debtors.swap_remove(place)], &query, wait)
                    .await,
            );
        }
        if state != HoldState::Live {
            state = state.and(self.ask_about_hold(debtors, &query, wait).await);
        }
        Some(if is_complete {
            state
        } else {
            state.and(HoldState::Unknown)
        })
    }

    /// Queries `debtors` concurrently, until one of them reports that the hold is live.
    async fn ask_about_hold(
        &self,
        debtors: Vec<rm_core::id::PeerId>,
        query: &HoldQuery,
        wait: std::time::Duration,
    ) -> HoldState {
        let mut asked = TaskSet::default();
        for debtor in debtors {
            let (context, query) = (Arc::clone(&self.context), query.clone());
            asked.spawn(async move { hold_checks::ask(&context, debtor, query, wait).await });
        }
        let mut state = HoldState::NotHeld;
        while state != HoldState::Live
            && let Some(answer) = asked.join_next().await
        {
            state = state.and(answer.ok().flatten().unwrap_or(HoldState::Unknown));
        }
        state
    }

    /// Returns `true` if this server is the resource's root and knows all of its loans.
    fn knows_all_loans(&self, query: &HoldQuery) -> bool {
        let members = self.members();
        let root = members
            .view
            .and_then(|view| view.root_id(query.type_id, &query.key));
        let is_root =
            self.role != NodeRole::Member || root.is_some_and(|root| root.reg == members.reg);
        is_root && members.standing == NodeState::Active && members.grace.is_zero()
    }
}
