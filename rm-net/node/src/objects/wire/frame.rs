//! Framing of the object protocol.
//!
//! The decoder first checks the length in a frame's header, then the lengths of the [`lists`] in
//! the frame, and only then decodes the contents. [`weight`] estimates the memory that a decoded
//! frame occupies.

use bytes::{Buf as _, BufMut as _, BytesMut};
use prost::Message as _;
use rm_wire::{WireError, list_scan};

use super::{BadFrame, FRAME_BYTES_MAX, Said, pb};

mod lists;
pub(crate) mod weight;

const HEAD_BYTES: usize = 4;
/// The size of the largest frame that a connection buffers without first reserving memory.
pub(crate) const SMALL_FRAME_BYTES: usize = 64 << 10;
/// Maximum number of keys in one read.
pub(crate) const KEYS_MAX: usize = 262_144;

/// The content of one frame.
#[derive(Debug, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly every frame is the large variant"
)]
pub(crate) enum ObjectFrame {
    Said(Said),
    /// A request that contains a list with too many entries. Only the request number was decoded.
    Oversized {
        number: u64,
        why: String,
    },
    /// A ping, or a packet of an unknown kind from a later version.
    Empty,
}

/// Appends one frame.
pub(crate) fn append(said: Said, out: &mut BytesMut) {
    let packet = pb::Packet {
        said: Some(pb::Said { body: Some(said) }),
    };
    let bytes = packet.encoded_len();
    out.reserve(HEAD_BYTES + bytes);
    out.put_u32(u32::try_from(bytes).unwrap_or(u32::MAX));
    packet.encode(out).expect("the buffer grows");
}

/// Returns `true` if a request or response of `bytes` fits into a frame with its envelope.
pub(crate) const fn fits(bytes: usize) -> bool {
    bytes <= FRAME_BYTES_MAX - 64
}

/// Returns the announced length of the first frame in `input`, once its header is complete.
pub(crate) fn announced(input: &[u8]) -> Option<usize> {
    let head = input.first_chunk::<HEAD_BYTES>()?;
    Some(usize::try_from(u32::from_be_bytes(*head)).unwrap_or(usize::MAX))
}

/// Removes the first frame from `input` and decodes it, if it is complete.
pub(crate) fn next(input: &mut BytesMut) -> Result<Option<ObjectFrame>, BadFrame> {
    let Some(bytes) = announced(input) else {
        return Ok(None);
    };
    if bytes > FRAME_BYTES_MAX {
        return Err(BadFrame::TooLong(bytes));
    }
    let Some(packet) = input.get(HEAD_BYTES..HEAD_BYTES + bytes) else {
        return Ok(None);
    };
    let frame = decode(packet)?;
    input.advance(HEAD_BYTES + bytes);
    if bytes > SMALL_FRAME_BYTES {
        // Replace the large buffer with a small one to free its memory.
        *input = BytesMut::from(&input[..]);
    }
    Ok(Some(frame))
}

/// Decodes a packet. The fields are copied so that a queued request does not keep the input buffer
/// alive.
fn decode(packet: &[u8]) -> Result<ObjectFrame, BadFrame> {
    match list_scan::walk(packet, lists::PACKET) {
        Ok(()) => {
            let said = pb::Packet::decode(packet)?.said.and_then(|said| said.body);
            Ok(said.map_or(ObjectFrame::Empty, ObjectFrame::Said))
        }
        Err(WireError::Count { field, max }) => {
            let said = PacketOutline::decode(packet)?.said;
            let request = said.and_then(|said| said.request);
            let request = request.ok_or(BadFrame::Invalid("a list in a frame is too long"))?;
            Ok(ObjectFrame::Oversized {
                number: request.number,
                why: format!("the request is too large: {field} may have at most {max} entries"),
            })
        }
        Err(_) => Err(BadFrame::Invalid("a frame is malformed")),
    }
}

/// A subset of [`pb::Packet`] with only the fields needed to read a request's number. Decoding it
/// allocates nothing.
#[derive(prost::Message)]
struct PacketOutline {
    #[prost(message, optional, tag = "35")]
    said: Option<MessageOutline>,
}

#[derive(prost::Message)]
struct MessageOutline {
    #[prost(message, optional, tag = "2")]
    request: Option<RequestOutline>,
}

#[derive(prost::Message)]
struct RequestOutline {
    #[prost(uint64, tag = "1")]
    number: u64,
}
