//! The handoff between a session's task and the lease thread, which reads ahead for renewals.
//!
//! **Invariants.** No effect is lost or reordered. A packet leaves the inbox and reaches the
//! session under the inbox's lock, so a renewal overtakes only the packets that [allow
//! it](rm_protocol::session::packet::Body::yields_to_renewals).

use std::collections::VecDeque;

use rm_core::sync::{Mutex, MutexGuard};
use rm_core::time::Time;
use rm_protocol::session::packet::{Body, Packet};
use rm_protocol::session::{Session, SessionEffects};

/// The state of a session, including which connection it currently uses.
pub(crate) struct SessionState {
    pub(crate) session: Session,
    /// The number of the current or most recent connection, or 0 before the first.
    pub(crate) connection: u64,
    /// The time since which a creditor has owed an acknowledgment or the answer to a renewal.
    pub(crate) unanswered_since: Option<Time>,
    /// Whether any messages were still unacknowledged when this side sent its `Bye` packet.
    pub(crate) is_bye_early: bool,
    /// The time of the last renewal or answer that arrived. `None` if the debtor last asked for an
    /// idle lease.
    pub(crate) renewed_at: Option<Time>,
    /// The effects of the renewals that were served ahead. They precede those of the next input.
    pub(crate) deferred: SessionEffects,
}

impl SessionState {
    pub(crate) const fn new(session: Session, now: Time) -> Self {
        Self {
            session,
            connection: 0,
            unanswered_since: None,
            is_bye_early: false,
            renewed_at: Some(now),
            deferred: SessionEffects::new(),
        }
    }

    /// Passes a packet to the session, and records the evidence that the peer is responsive.
    pub(crate) fn on_packet(&mut self, now: Time, body: Body, fx: &mut SessionEffects) {
        if body.is_renewal() {
            self.renewed_at = Some(now);
        } else if matches!(body, Body::RenewIdle { .. }) {
            self.renewed_at = None;
        }

        self.session.on_packet(now, body, fx);
        if self.session.in_flight() == 0 {
            self.unanswered_since = None;
        }
    }

    /// Feeds an input to the session, after moving the deferred effects to `fx`.
    #[inline]
    pub(crate) fn update(
        &mut self,
        fx: &mut SessionEffects,
        input: impl FnOnce(&mut Self, &mut SessionEffects),
    ) {
        fx.append(&mut self.deferred);
        input(self, fx);
    }

    /// Feeds the session each packet that `take` removes from `inbox`, and defers the effects. The
    /// caller must then wake the session's task.
    pub(crate) fn serve_ahead<I>(
        shared: &Mutex<Self>,
        mut inbox: MutexGuard<'_, I>,
        take: impl Fn(&mut I) -> Option<Packet>,
        feed: impl Fn(&mut Self, Packet, &mut SessionEffects),
    ) {
        let mut fx = SessionEffects::new();
        while let Some(packet) = take(&mut inbox) {
            let mut state = shared.lock();
            feed(&mut state, packet, &mut fx);
            state.deferred.append(&mut fx);
        }
    }
}

/// A decoded packet that waits in the inbox.
pub(crate) struct BufferedPacket {
    pub(crate) packet: Packet,
    /// The approximate memory size of the packet.
    pub(crate) bytes: usize,
}

/// The decoded packets of an inbox.
#[derive(Default)]
pub(crate) struct PacketQueue {
    packets: VecDeque<BufferedPacket>,
    /// The total memory size of `packets`.
    pub(crate) bytes: usize,
    /// Whether the packet that was taken last revokes a loan. It may not be processed yet.
    is_revoking: bool,
}

impl PacketQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    pub(crate) fn push(&mut self, last: BufferedPacket) {
        self.bytes += last.bytes;
        self.packets.push_back(last);
    }

    /// Returns the connection's `next` packet for processing if it `is_accepted`. Otherwise, puts
    /// the packet at the front. Inlining saves several copies of the packet.
    #[inline(always)]
    pub(crate) fn take_if(&mut self, is_accepted: bool, next: BufferedPacket) -> Option<Packet> {
        if !is_accepted {
            self.bytes += next.bytes;
            self.packets.push_front(next);
            return None;
        }

        self.is_revoking = next.packet.body.revokes();
        Some(next.packet)
    }

    /// Takes the first renewal that was read ahead, if it may overtake all earlier packets and if
    /// `accepts` allows it.
    pub(crate) fn renewal_if(&mut self, accepts: impl FnOnce(&Packet) -> bool) -> Option<Packet> {
        let mut packets = self.packets.iter().map(|next| &next.packet).enumerate();
        let (index, packet) = packets.find(|(_, packet)| !packet.body.yields_to_renewals())?;
        if self.is_revoking || !packet.body.is_renewal() || !accepts(packet) {
            return None;
        }
        self.remove(index).map(|renewal| renewal.packet)
    }

    pub(crate) fn remove(&mut self, index: usize) -> Option<BufferedPacket> {
        let removed = self.packets.remove(index)?;
        self.bytes -= removed.bytes;
        if self.packets.is_empty() {
            self.packets.shrink_to(1);
        }
        Some(removed)
    }
}
