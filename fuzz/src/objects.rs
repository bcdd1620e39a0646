//! The part of the [`codec`](crate::codec) fuzz target that covers the object protocol.
//!
//! Each input is read twice: as a stream of frames, and as the body of one frame. The second form
//! lets the fuzzer change a message without having to correct the lengths around it.

use bytes::BytesMut;
use rm_net::objects::raw::pb::said::Body;
use rm_net::objects::raw::{decode, encode, validate};

/// The encoded protobuf key (field number and wire type) of `Packet.said`.
const SAID_KEY: [u8; 2] = [0x9a, 0x02];

/// Decodes `stream` twice: once whole, and once in two pieces that are split at `cut`.
///
/// # Panics
/// Panics if the split changes the result, or if a message changes when it is written and read.
pub fn run(stream: &[u8], cut: usize) {
    let (first, second) = stream.split_at(cut);
    let whole = read([stream]);
    assert_eq!(whole, read([first, second]), "the split changes nothing");
    for said in whole.0.into_iter().chain(read([&framed(stream)[..]]).0) {
        check_round_trip(&said);
        if let Some(valid) = validate(said) {
            check_round_trip(&valid);
            assert!(validate(valid).is_some(), "a valid message stays valid");
        }
    }
}

/// Returns the messages of a stream, and the error that ended it.
fn read<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> (Vec<Body>, Option<String>) {
    let (mut messages, mut input) = (Vec::new(), BytesMut::new());
    for piece in pieces {
        input.extend_from_slice(piece);
        while let Some(decoded) = decode(&mut input).transpose() {
            match decoded {
                Ok(said) => messages.push(said),
                Err(error) => return (messages, Some(error)),
            }
        }
    }
    (messages, None)
}

/// Wraps an encoded `Said` (an object protocol message) in a packet and a frame.
fn framed(said: &[u8]) -> Vec<u8> {
    let said = &said[..said.len().min((1 << 14) - 1)];
    let [high, low] = u16::try_from(said.len())
        .expect("the input was truncated")
        .to_be_bytes();
    let length = [low | 0x80, high << 1 | low >> 7];
    let head = u32::try_from(4 + said.len()).expect("the input was truncated");
    [&head.to_be_bytes()[..], &SAID_KEY, &length, said].concat()
}

fn check_round_trip(said: &Body) {
    let mut bytes = BytesMut::new();
    encode(said.clone(), &mut bytes);
    assert_eq!(decode(&mut bytes), Ok(Some(said.clone())));
}
