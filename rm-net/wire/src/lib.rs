//! The wire format of `rm-net`: encodes and decodes packets according to the protobuf schema in
//! `proto/rm.proto`.
//!
//! Use [`encode`] and [`decode`] for single packets, and the [`frame`] module for a stream of
//! packets.
//!
//! # Examples
//!
//! ```
//! use bytes::BytesMut;
//! use rm_core::id::Stamp;
//! use rm_protocol::session::packet::{Body, Packet};
//!
//! // A lease renewal.
//! let packet = Packet {
//!     epoch: 1,
//!     stamp: Stamp(7),
//!     wall_nanos: 0,
//!     body: Body::Renew { sent: 9, heard: 0 },
//! };
//! let mut bytes = BytesMut::new();
//! rm_wire::encode(&packet, &mut bytes)?;
//! assert_eq!(rm_wire::decode(bytes.freeze())?, packet);
//! # Ok::<(), rm_wire::WireError>(())
//! ```
//!
//! # Decoding
//!
//! Any input decodes either to a packet or to a [`WireError`] that describes the problem. Decoding
//! has three steps:
//!
//! 1. `scan` counts the elements of repeated fields before any memory is allocated for them. An
//!    element of two encoded bytes can occupy hundreds of bytes in memory, so limiting the counts
//!    also limits the memory that a frame can consume.
//! 2. The structs in `generated`, which are generated from the schema, parse the bytes. These
//!    structs are private to this crate.
//! 3. `packet_in` and `message_in` convert the structs to the core types. Any value that the core
//!    types cannot represent or do not allow is rejected here, because no later layer validates a
//!    packet again.
//!
//! A decoded packet does not refer to the bytes of its frame, so the frame's memory can be freed
//! immediately.
//!
//! # Fast path
//!
//! Almost all packets consist of a few credit messages. `fast_decode` and `fast_encode` convert the
//! common ones directly from and to the core types. All other packets go through the generated
//! structs. Both paths use the same encoding.
//!
//! # Encoding
//!
//! Encoding is the reverse process, implemented by `packet_out` and `message_out`. It enforces the
//! same [`limits`], so that a local bug is reported by the sender instead of by the peer. The
//! exceptions are human-readable text and very distant deadlines, which are truncated instead of
//! rejected.

use std::mem;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use rm_core::item::Item;
use rm_protocol::session::packet::{Body, Packet};
use smallvec::{SmallVec, smallvec};

#[cfg(test)]
pub(crate) mod arbitrary;
mod borrowers;
mod cluster;
mod command;
mod enums;
mod error;
mod inspect;
pub mod limits;
mod members;
mod packet_in;
mod packet_out;
mod scan;
mod semaphore_limits;
mod top;

#[rustfmt::skip]
#[allow(
    clippy::all,
    dead_code,
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]
mod generated;
mod fast_decode;
mod fast_encode;
pub mod frame;
pub mod list_scan;
mod message_in;
mod message_out;
mod probe;

#[cfg(test)]
mod tests;

pub use self::cluster::{append_ledger, take_ledger};
pub use self::error::WireError;

use self::generated as pb;

/// Appends the encoding of `packet` to `out`.
///
/// # Examples
///
/// ```
/// use bytes::BytesMut;
/// use rm_core::id::Stamp;
/// use rm_protocol::session::packet::{Body, Packet};
///
/// let packet = Packet {
///     epoch: 1,
///     stamp: Stamp(7),
///     wall_nanos: 0,
///     body: Body::Renew { sent: 9, heard: 0 },
/// };
/// let mut bytes = BytesMut::new();
/// rm_wire::encode(&packet, &mut bytes)?;
/// assert_eq!(rm_wire::decode(bytes.freeze())?, packet);
/// # Ok::<(), rm_wire::WireError>(())
/// ```
///
/// # Errors
///
/// Fails if the packet exceeds one of the [`limits`]. In that case, `out` is unchanged.
pub fn encode(packet: &Packet, out: &mut BytesMut) -> Result<(), WireError> {
    let mut usual = Vec::new();
    if fast_encode::append(packet, &mut usual) {
        out.extend_from_slice(&usual);
        return Ok(());
    }
    let message = packet_out::packet(packet)?;
    if let Some(pb::packet::Body::Data(data)) = &message.body {
        limits::count("Data.items", data.items.len(), limits::ITEMS_MAX)?;
    }
    message.encode(out).expect("the buffer grows as needed");
    Ok(())
}

/// Decodes all of `bytes` as one packet.
///
/// # Errors
///
/// Fails if the bytes are not a valid packet. After [`WireError::UnknownBody`], the caller may
/// continue with the next packet. Any other error means that the peer has violated the protocol.
pub fn decode(bytes: Bytes) -> Result<Packet, WireError> {
    if let Some(packet) = fast_decode::packet(&bytes) {
        return Ok(packet);
    }
    decode_generated(bytes)
}

/// Like [`decode`], but always uses the generated decoder.
pub(crate) fn decode_generated(bytes: Bytes) -> Result<Packet, WireError> {
    let unknown_body = scan::check(&bytes)?;
    let message = pb::Packet::decode(bytes).map_err(WireError::malformed)?;
    packet_in::packet(message, unknown_body)
}

/// Splits `packet` into an equivalent sequence of packets, each with at most [`limits::ITEMS_MAX`]
/// items and `bytes_max` bytes. Only `Data` packets can be split, so a packet of another kind may
/// exceed `bytes_max`.
pub(crate) fn parts(packet: &Packet, bytes_max: usize) -> Result<Parts, WireError> {
    let message = packet_out::packet(packet)?;
    let fits = is_surely_short(packet, bytes_max) || message.encoded_len() <= bytes_max;
    Ok(match message.body {
        Some(pb::packet::Body::Data(data)) if !fits || data.items.len() > limits::ITEMS_MAX => {
            split(message.epoch, message.stamp, data, bytes_max)
        }
        body => smallvec![pb::Packet { body, ..message }],
    })
}

/// Returns `true` if a cheap estimate shows that the packet fits in `bytes_max` bytes.
fn is_surely_short(packet: &Packet, bytes_max: usize) -> bool {
    let Body::Data { items, .. } = &packet.body else {
        return false;
    };
    // An item is normally smaller on the wire than in memory. That is not guaranteed, so allow a
    // safety factor of two.
    items.iter().map(Item::weight).sum::<usize>() <= bytes_max / 2
}

/// The packets that result from splitting a packet. There is almost always just one.
pub(crate) type Parts = SmallVec<[pb::Packet; 1]>;

fn split(epoch: u32, stamp: u64, data: pb::Data, bytes_max: usize) -> Parts {
    // Upper bounds on the encoded size of a `Data` packet without its items, and on the size of an
    // item's header.
    const HEAD_BYTES: usize = 64;
    const ITEM_HEAD_BYTES: usize = 8;

    let pb::Data { ack, first, items } = data;
    let mut parts = Parts::new();
    let mut first = first;
    let mut part: Vec<pb::Item> = Vec::new();
    let mut bytes = HEAD_BYTES;
    let mut finish = |items: Vec<pb::Item>| {
        let next = first + items.len() as u64;
        let data = pb::Data { ack, first, items };
        parts.push(pb::Packet {
            epoch,
            stamp,
            wall_nanos: 0,
            body: Some(pb::packet::Body::Data(data)),
        });
        first = next;
    };
    for item in items {
        let item_bytes = ITEM_HEAD_BYTES + item.encoded_len();
        let full = part.len() == limits::ITEMS_MAX || bytes + item_bytes > bytes_max;
        if full && !part.is_empty() {
            finish(mem::take(&mut part));
            bytes = HEAD_BYTES;
        }
        bytes += item_bytes;
        part.push(item);
    }
    finish(part);
    parts
}

/// Appends the encoding of `message` to `out`.
pub(crate) fn append(message: &pb::Packet, out: &mut Vec<u8>) {
    message.encode(out).expect("the buffer grows as needed");
}

/// Converts each of `items`, and stops at the first error.
fn try_map<T, U, C: FromIterator<U>>(
    items: impl IntoIterator<Item = T>,
    convert: impl FnMut(T) -> Result<U, WireError>,
) -> Result<C, WireError> {
    items.into_iter().map(convert).collect()
}
