//! Reads a connection's packets and feeds them to the session.

use std::sync::Arc;
use std::time::Duration;

use rm_core::time::Time;
use rm_protocol::session::packet::{Body, EarlyData, Packet};
use rm_protocol::session::{EndReason, Session, SessionEffect, SessionEffects};

use super::connection::Connection;
use super::ending::Ending;
use super::inbox::{Inbox, InputFailure};
use super::{Handler, Peer, ProtocolResult, forward_effects};
use crate::sys::busy_poll;
use crate::sys::clock::read_lease_clock;

/// How long a session may process packets before it yields to other tasks.
pub(super) const TIME_SLICE: Duration = Duration::from_millis(5);

/// How long a creditor may take to acknowledge a message or to answer a renewal.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// The read state of a connection. The session's task owns this state. While waiting, the task
/// lends the state to the *direct reader*, which reads on a client application's runtime.
pub(super) struct Reading {
    pub(super) connection: Arc<Connection>,
    /// The epoch of the cluster view that the next packet waits for, if any.
    pub(super) awaited_view: Option<u32>,
    /// Effects that the direct reader has left to the session's task. They precede the next packet.
    pub(super) deferred: Option<Box<SessionEffects>>,
    pub(super) failure: Option<InputFailure>,
    /// The time at which the session's task next runs its timers.
    pub(super) wakes_at: Time,
}

impl Reading {
    pub(super) fn new(connection: Arc<Connection>) -> Box<Self> {
        Box::new(Self {
            connection,
            awaited_view: None,
            deferred: None,
            failure: None,
            wakes_at: Time::MAX,
        })
    }

    /// Returns `true` if earlier input must be handled before the socket is read again.
    pub(super) const fn is_paused(&self) -> bool {
        self.awaited_view.is_some() || self.deferred.is_some() || self.failure.is_some()
    }

    /// Reads from the socket without blocking. Returns `true` if any data has arrived.
    pub(super) fn fill(&mut self) -> bool {
        let filled = self.connection.inbox().fill(&self.connection.stream);
        filled.unwrap_or_else(|failure| {
            self.failure = Some(failure);
            false
        })
    }
}

/// The progress of one call to [`Peer::on_input`].
struct InputPass {
    /// The time at which the first packet was examined.
    started: Option<Time>,
    /// The time at which the current packet was examined.
    now: Time,
    /// The epoch of the cluster view that the current packet waits for, if any.
    awaited_view: Option<u32>,
}

impl Peer {
    /// Returns how long the creditor has sent nothing, or `Duration::MAX` if it is disconnected.
    /// Returns zero if no answer is overdue, because a healthy creditor is silent too.
    pub(crate) fn overdue_silence(&self, now: Time) -> Duration {
        let state = self.state();
        let Session::Debtor(session) = &state.session else {
            return Duration::MAX;
        };

        let waited = state.unanswered_since.map(|at| now.since(at));
        let is_overdue = waited.is_some_and(|waited| waited >= ANSWER_TIME);
        match session.silent_for(now) {
            silence if is_overdue || silence == Duration::MAX => silence,
            _ => Duration::ZERO,
        }
    }

    /// Processes the early data from a debtor's hello, before the session runs.
    pub(crate) fn on_early_data(&self, early: EarlyData, handler: &mut dyn Handler) {
        if self.is_dismissed() || self.is_ending(Ending::Superseded) {
            return;
        }

        let now = read_lease_clock();
        let mut fx = SessionEffects::new();
        if let Session::Creditor(session) = &mut self.state().session {
            session.on_early_data(now, early, &mut fx);
        }

        if let Err(why) = handler.on_effects(now, &mut fx) {
            self.on_local_input(forward_effects(handler), |session, now, fx| {
                session.abandon(now, EndReason::Wronged { why }, fx);
            });
        }
    }

    /// Processes the received packets for one time slice. The caller collects the responses.
    ///
    /// Processing stops at a packet that the handler does not accept, or that belongs to a cluster
    /// view that this node has not adopted yet.
    pub(super) fn on_input(
        &self,
        reading: &mut Reading,
        handler: &mut dyn Handler,
    ) -> ProtocolResult {
        let connection = &reading.connection;
        let mut pass = InputPass {
            started: None,
            now: Time::ZERO,
            awaited_view: None,
        };
        let mut fx = SessionEffects::new();
        let mut result = Ok(());

        loop {
            // The inbox stays locked until the session has the packet. Otherwise the lease thread
            // could let a later renewal overtake the packet.
            let mut inbox = connection.inbox();
            let next = inbox.next_if(|packet| self.may_process(packet, &mut pass, handler));
            let Some(packet) = next else {
                // The remaining input has left the socket, so no readiness event will report it.
                if !inbox.is_empty() {
                    connection.stream.socket().input.set();
                }
                break;
            };
            self.on_header(pass.now, &packet, handler);

            // The handler locks resources, which is forbidden while the inbox is locked.
            if bypasses_session(&packet.body, handler) {
                drop(inbox);
                result = handler.on_out_of_band(packet.body).and(result);
            } else {
                self.feed_session(pass.now, packet.body, connection, &mut inbox, &mut fx);
                drop(inbox);
                if !fx.is_empty() {
                    result = handler.on_effects(pass.now, &mut fx).and(result);
                }
            }
        }

        reading.awaited_view = pass.awaited_view;
        result
    }

    /// Returns `true` if `packet` may be processed now. Records the time and any awaited view in
    /// `pass`.
    #[inline]
    fn may_process(&self, packet: &Packet, pass: &mut InputPass, handler: &dyn Handler) -> bool {
        pass.now = read_lease_clock();
        let has_time = pass.now.since(*pass.started.get_or_insert(pass.now)) <= TIME_SLICE;

        // Under an older view, this node could attribute the packet's credit to the wrong root.
        let needs_view = self.node_state.has_to_adopt(packet.epoch)
            && !is_before_views(packet, self.is_creditor());
        pass.awaited_view = needs_view.then_some(packet.epoch);

        !needs_view && has_time && handler.accepts(packet)
    }

    /// Processes the epoch and the clock readings of a packet.
    #[inline]
    fn on_header(&self, now: Time, packet: &Packet, handler: &mut dyn Handler) {
        // The timestamp of a packet without a wall-clock time may be old.
        if packet.wall_nanos != 0 && !self.is_creditor() {
            self.node_state.follow(packet.stamp);
        }
        handler.on_head(now, packet);
    }

    /// Passes a packet to the session's state machine, which appends its effects to `fx`.
    #[inline]
    fn feed_session(
        &self,
        now: Time,
        body: Body,
        connection: &Arc<Connection>,
        inbox: &mut Inbox,
        fx: &mut SessionEffects,
    ) {
        if let Body::Data { items, .. } = &body {
            busy_poll::note_messages(connection, items.len());
        }
        self.note_batch(&body);

        self.update_session(fx, |state, fx| state.on_packet(now, body, fx));

        // Only a peer with a session may send large frames, and the next frame may be one.
        if fx.as_slice().iter().any(starts_session) {
            inbox.codec.on_session();
        }
    }
}

/// Returns `true` if `effect` opens or resumes the session on the current connection.
const fn starts_session(effect: &SessionEffect) -> bool {
    matches!(
        effect,
        SessionEffect::Established(_) | SessionEffect::Resumed
    )
}

/// Returns `true` if a packet goes straight to the handler. A `Gone` packet that may come from
/// another server does so too, because it must not end the session.
#[inline]
fn bypasses_session(body: &Body, handler: &dyn Handler) -> bool {
    is_out_of_band(body) || (matches!(body, Body::Gone { .. }) && handler.gone_may_be_foreign())
}

/// Returns `true` if a packet is out-of-band, which means that it is for the node and bypasses the
/// session's state machine.
const fn is_out_of_band(body: &Body) -> bool {
    matches!(
        body,
        Body::Command { .. }
            | Body::Inspect { .. }
            | Body::FindHolders { .. }
            | Body::Inspected { .. }
            | Body::ListTypes { .. }
            | Body::FindRoots { .. }
            | Body::Look(_)
            | Body::Report(_)
            | Body::RenewOrphans(_)
            | Body::ReportAck { .. }
            | Body::View(_)
    )
}

/// Returns `true` if a packet can be processed before this node has adopted the cluster view for
/// the packet's epoch. This applies to the view itself and to packets that precede any view. A
/// debtor's `Bye` must wait, because it does not apply to resources that the new view has moved
/// away from this node.
const fn is_before_views(packet: &Packet, is_creditor: bool) -> bool {
    match packet.body {
        Body::View(_) | Body::Welcome(_) | Body::Gone { .. } | Body::Refuse { .. } => true,
        Body::Bye { .. } => !is_creditor,
        _ => false,
    }
}
