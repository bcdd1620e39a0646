//! Length-prefixed framing of packets.
//!
//! A frame consists of a four-byte big-endian length, followed by one packet of that length.
//! [`PacketCodec`] converts between a byte stream and packets, for use with
//! `tokio_util::codec::Framed`, `FramedRead` and `FramedWrite`.
//!
//! * A frame's length is checked first. Memory is allocated only for bytes that the peer has
//!   actually sent, not for the length that it announced.
//! * Encoding appends to the buffer. To send several packets in one write, `feed` each of them and
//!   then `flush`.
//! * Once the session is established, a packet of an unknown kind is skipped and counted. Before
//!   that it is an error, because the first packet determines the protocol. Every other decoding
//!   error ends the stream, because either the next frame boundary is unknown or the peer has
//!   violated the protocol.
//!
//! The decoder keeps partial frames in the buffer, so reading from a `Framed` is cancel safe.

use std::io;

use bytes::{Buf as _, BufMut as _, BytesMut};
use rm_protocol::session::packet::Packet;
use thiserror::Error;
use tokio_util::codec::{Decoder, Encoder};

use crate::{WireError, fast_decode, fast_encode};

/// Maximum size of a packet, in bytes.
pub const FRAME_BYTES_MAX: usize = 1024 * 1024;

/// Maximum size of a packet that is received before the session is established, in bytes.
pub const FIRST_FRAME_BYTES_MAX: usize = 4096;

/// Capacity that the encoder's scratch buffer retains between packets.
const SCRATCH_BYTES: usize = 16 << 10;

/// Size of the frame header, in bytes.
pub const HEAD_BYTES: usize = 4;

/// An error from reading or writing frames. After a read error, the connection must be closed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame has a length of zero.
    #[error("received an empty frame")]
    Empty,
    /// The remote end speaks a different protocol.
    #[error("it speaks {what}: the port belongs to another program")]
    Foreign {
        /// The name of the protocol, as guessed from the first bytes.
        what: &'static str,
    },
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A received frame exceeds the size limit, or a packet to be sent does not fit in one frame.
    #[error("a frame has {bytes} bytes, but the limit is {max}")]
    TooLarge {
        /// The size of the frame in bytes, excluding its header.
        bytes: usize,
        /// The maximum size in bytes.
        max: usize,
    },
    /// The connection was closed in the middle of a frame.
    #[error("the connection ended inside a frame: received {have} of {need} bytes")]
    Truncated {
        /// The number of bytes received, including the frame header.
        have: usize,
        /// The expected length in bytes, including the frame header. If the header is incomplete,
        /// this is the length of the header.
        need: usize,
    },
    /// The frame is complete, but does not contain a valid packet.
    #[error(transparent)]
    Wire(#[from] WireError),
}

/// A codec that converts between a byte stream and packets.
///
/// A new codec accepts only frames of up to [`FIRST_FRAME_BYTES_MAX`] bytes, and rejects packets of
/// unknown kinds. Call [`PacketCodec::on_session`] once the session is established.
///
/// # Examples
///
/// ```
/// use bytes::BytesMut;
/// use rm_core::id::Stamp;
/// use rm_protocol::session::packet::{Body, Packet};
/// use rm_wire::frame::PacketCodec;
/// use tokio_util::codec::{Decoder, Encoder};
///
/// let packet = Packet {
///     epoch: 1,
///     stamp: Stamp(7),
///     wall_nanos: 0,
///     body: Body::Renew { sent: 9, heard: 0 },
/// };
/// let mut codec = PacketCodec::new();
/// let mut buffer = BytesMut::new();
/// codec.encode(&packet, &mut buffer)?;
/// assert_eq!(codec.decode(&mut buffer)?, Some(packet));
/// # Ok::<(), rm_wire::frame::FrameError>(())
/// ```
#[derive(Debug)]
pub struct PacketCodec {
    /// Maximum length of a received frame.
    bytes_max: usize,
    /// The number of packets of unknown kinds that have been skipped.
    skipped: u64,
    /// A buffer in which a packet is encoded before it is appended to the output. Varints are
    /// written byte by byte, which is faster with a `Vec` than with a `BytesMut`.
    scratch: Vec<u8>,
}

impl PacketCodec {
    /// Creates a codec for a new connection.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            bytes_max: FIRST_FRAME_BYTES_MAX,
            skipped: 0,
            scratch: Vec::new(),
        }
    }

    /// Marks the session as established. From now on, the codec accepts frames of up to
    /// [`FRAME_BYTES_MAX`] bytes and skips packets of unknown kinds.
    pub const fn on_session(&mut self) {
        self.bytes_max = FRAME_BYTES_MAX;
    }

    const fn is_on_session(&self) -> bool {
        self.bytes_max == FRAME_BYTES_MAX
    }

    /// Returns the number of packets that were skipped because their kind is unknown.
    #[must_use]
    pub const fn skipped(&self) -> u64 {
        self.skipped
    }
}

impl Default for PacketCodec {
    fn default() -> Self {
        Self::new()
    }
}

impl Decoder for PacketCodec {
    type Item = Packet;
    type Error = FrameError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Packet>, FrameError> {
        while let Some(bytes) = announced(buffer) {
            if bytes == 0 {
                return Err(FrameError::Empty);
            }
            if bytes > self.bytes_max {
                let max = self.bytes_max;
                return Err(match foreign(buffer) {
                    Some(what) => FrameError::Foreign { what },
                    None => FrameError::TooLarge { bytes, max },
                });
            }
            if buffer.len() < HEAD_BYTES + bytes {
                return Ok(None);
            }
            if let Some(packet) = fast_decode::packet(&buffer[HEAD_BYTES..HEAD_BYTES + bytes]) {
                buffer.advance(HEAD_BYTES + bytes);
                return Ok(Some(packet));
            }
            buffer.advance(HEAD_BYTES);
            match crate::decode_generated(buffer.split_to(bytes).freeze()) {
                Err(WireError::UnknownBody { .. }) if self.is_on_session() => self.skipped += 1,
                packet => return Ok(Some(packet?)),
            }
        }
        Ok(None)
    }

    fn decode_eof(&mut self, buffer: &mut BytesMut) -> Result<Option<Packet>, FrameError> {
        let packet = self.decode(buffer)?;
        if packet.is_none() && !buffer.is_empty() {
            return Err(FrameError::Truncated {
                have: buffer.len(),
                need: HEAD_BYTES + announced(buffer).unwrap_or(0),
            });
        }
        Ok(packet)
    }
}

/// Recognizes another protocol by its first bytes, which look like an oversized length when read as
/// a frame header.
fn foreign(buffer: &BytesMut) -> Option<&'static str> {
    let words: [(&[u8], &str); 4] = [
        (b"HTTP", "HTTP"),
        (b"SSH-", "SSH"),
        (b"\x15\x03", "TLS"),
        (b"-ERR", "the Redis protocol"),
    ];
    let found = words.iter().find(|(begin, _)| buffer.starts_with(begin));
    found.map(|(_, what)| *what)
}

/// Returns the length from the frame header at the start of `buffer`, or `None` if the header is
/// incomplete.
fn announced(buffer: &BytesMut) -> Option<usize> {
    // If `usize` is narrower than 32 bits, saturate so that the frame is rejected as too large.
    let head = buffer.first_chunk::<HEAD_BYTES>()?;
    Some(usize::try_from(u32::from_be_bytes(*head)).unwrap_or(usize::MAX))
}

impl Encoder<&Packet> for PacketCodec {
    type Error = FrameError;

    /// Appends `packet` to `buffer`. A `Data` packet whose items are too many or too large for one
    /// frame is split into several packets, each in its own frame.
    ///
    /// # Errors
    ///
    /// Fails if the packet exceeds a limit of the wire format. The buffer is then unchanged, and
    /// further packets can still be encoded.
    fn encode(&mut self, packet: &Packet, buffer: &mut BytesMut) -> Result<(), FrameError> {
        self.scratch.clear();
        if fast_encode::append(packet, &mut self.scratch) && self.scratch.len() <= FRAME_BYTES_MAX {
            buffer.put_u32(self.scratch.len() as u32);
            buffer.extend_from_slice(&self.scratch);
            self.scratch.shrink_to(SCRATCH_BYTES);
            return Ok(());
        }
        let before = buffer.len();
        for part in crate::parts(packet, FRAME_BYTES_MAX)? {
            self.scratch.clear();
            crate::append(&part, &mut self.scratch);
            let bytes = self.scratch.len();
            if bytes > FRAME_BYTES_MAX {
                buffer.truncate(before);
                let max = FRAME_BYTES_MAX;
                return Err(FrameError::TooLarge { bytes, max });
            }
            buffer.put_u32(bytes as u32);
            buffer.extend_from_slice(&self.scratch);
        }
        // Free the extra memory that a large packet needed.
        self.scratch.shrink_to(SCRATCH_BYTES);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
