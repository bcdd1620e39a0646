//! The input of a connection that its session has not processed yet.
//!
//! Normally the inbox holds the bytes of one read. While the session is behind, the inbox also
//! holds the packets that were read ahead in search of [renewals](super::renewals).

use std::io;

use bytes::BytesMut;
use rm_core::item::Item;
use rm_protocol::session::packet::{Body, Packet};
use rm_wire::frame::PacketCodec;
use tokio_util::codec::Decoder as _;

use crate::handoff::read_ahead::{BufferedPacket, PacketQueue};
use crate::transport::Stream;

/// Maximum number of bytes per read.
pub(super) const READ_BYTES: usize = 64 << 10;

/// Maximum memory of the packets that are read ahead. Half of it suffices for all credit messages
/// that a peer may have in flight. Deadlock probes have no flow control, so they are dropped beyond
/// that half.
const AHEAD_BYTES_MAX: usize = 8 << 20;

/// The reason why a connection cannot be read any further.
pub(super) enum InputFailure {
    Closed,
    Broken(io::Error),
    /// The peer violated the protocol.
    Violation(String),
}

/// The unprocessed input of one connection.
pub(super) struct Inbox {
    pub(super) codec: PacketCodec,
    input: BytesMut,
    /// The packets that precede `input`.
    pub(super) packets: PacketQueue,
    /// Whether `input` may contain a complete packet.
    may_decode: bool,
    /// The failure that follows all packets.
    failure: Option<InputFailure>,
}

impl Inbox {
    pub(super) fn new(codec: PacketCodec, input: BytesMut) -> Self {
        Self {
            codec,
            input,
            packets: PacketQueue::default(),
            may_decode: true,
            failure: None,
        }
    }

    /// Reads without blocking, unless earlier input remains. Returns `true` if there is input.
    pub(super) fn fill(&mut self, stream: &Stream) -> Result<bool, InputFailure> {
        if self.may_decode || !self.packets.is_empty() || self.read(stream) {
            return Ok(true);
        }
        self.failure.take().map_or(Ok(false), Err)
    }

    /// Takes the next packet. Returns `None` if there is none, or if `accepts` rejects it.
    pub(super) fn next_if(&mut self, accepts: impl FnOnce(&Packet) -> bool) -> Option<Packet> {
        let next = match self.packets.is_empty() {
            true => self.decode()?,
            false => self.packets.remove(0)?,
        };
        self.packets.take_if(accepts(&next.packet), next)
    }

    /// Returns `true` if no packet or failure remains until the next read.
    pub(super) fn is_empty(&self) -> bool {
        !self.may_decode && self.packets.is_empty() && self.failure.is_none()
    }

    /// Reads and decodes the input that has arrived, up to a limit.
    pub(super) fn read_ahead(&mut self, stream: &Stream) {
        for _ in 0..AHEAD_BYTES_MAX / READ_BYTES {
            while self.packets.bytes < AHEAD_BYTES_MAX
                && let Some(next) = self.decode()
            {
                let is_probe = matches!(next.packet.body, Body::Look(_));
                if self.packets.bytes < AHEAD_BYTES_MAX / 2 || !is_probe {
                    self.packets.push(next);
                }
            }

            if self.may_decode || !self.read(stream) {
                return;
            }
        }
    }

    /// Reads from the socket without blocking. Returns `true` if any data has arrived.
    fn read(&mut self, stream: &Stream) -> bool {
        if self.failure.is_none() {
            match stream.try_read_buf(&mut self.input, READ_BYTES) {
                Ok(0) => self.failure = Some(InputFailure::Closed),
                Ok(_) => self.may_decode = true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => self.failure = Some(InputFailure::Broken(error)),
            }
        }
        self.may_decode
    }

    /// Decodes the next packet of `input`, and estimates its memory size. A packet is large, and
    /// inlining saves several copies of it.
    #[inline(always)]
    fn decode(&mut self) -> Option<BufferedPacket> {
        if !std::mem::take(&mut self.may_decode) {
            return None;
        }

        let before = self.input.len();
        let packet = match self.codec.decode(&mut self.input) {
            Ok(Some(packet)) => packet,
            Ok(None) => return None,
            Err(error) => {
                self.failure = Some(InputFailure::Violation(error.to_string()));
                return None;
            }
        };
        self.may_decode = !self.input.is_empty();

        let items = match &packet.body {
            Body::Data { items, .. } => items.len() * size_of::<Item>(),
            _ => 0,
        };
        let bytes = before - self.input.len() + size_of::<Packet>() + items;
        Some(BufferedPacket { packet, bytes })
    }
}
