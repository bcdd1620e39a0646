//! The codec fuzz target, which decodes connection bytes into frames and packets.
//!
//! The first byte selects whether a session is established, because stricter limits apply to an
//! untrusted peer. It also selects where the remaining bytes are split, so a frame can be cut at
//! any point.

use bytes::{Bytes, BytesMut};
use rm_protocol::session::packet::{Body, Packet};
use rm_wire as wire;
use rm_wire::frame::{FrameError, PacketCodec};
use tokio_util::codec::{Decoder as _, Encoder as _};

/// Decodes `bytes` as data received on a connection.
///
/// # Panics
///
/// Panics if a packet changes when it is encoded and decoded again, or if splitting the stream
/// changes the result.
pub fn run(bytes: &[u8]) {
    let Some((&head, stream)) = bytes.split_first() else {
        return;
    };
    let whole = read(head, [stream]);
    let cut = stream.len() * usize::from(head >> 1) / 128;
    crate::objects::run(stream, cut);
    let (first, second) = stream.split_at(cut);
    let pieces = read(head, [first, second]);
    assert_eq!(
        whole, pieces,
        "splitting the stream must not change the decoded packets"
    );
    for packet in &whole.packets {
        check_round_trip(packet);
    }
    // Also decode the input as a bare packet without a frame.
    if let Ok(packet) = wire::decode(Bytes::copy_from_slice(stream)) {
        check_round_trip(&packet);
    }
}

/// The packets decoded from a stream, and the error that ended it, if any.
#[derive(Debug, PartialEq)]
struct Read {
    packets: Vec<Packet>,
    skipped: u64,
    error: Option<String>,
}

fn read<'a>(head: u8, pieces: impl IntoIterator<Item = &'a [u8]>) -> Read {
    let mut codec = PacketCodec::new();
    if head & 1 == 1 {
        codec.on_session();
    }
    let mut read = Read {
        packets: Vec::new(),
        skipped: 0,
        error: None,
    };
    let mut buffer = BytesMut::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        read.error = drain(&mut codec, &mut buffer, &mut read.packets).err();
        if read.error.is_some() {
            break;
        }
    }
    read.skipped = codec.skipped();
    read
}

fn drain(
    codec: &mut PacketCodec,
    buffer: &mut BytesMut,
    packets: &mut Vec<Packet>,
) -> Result<(), String> {
    loop {
        match codec.decode(buffer) {
            Ok(Some(packet)) => packets.push(packet),
            Ok(None) => return Ok(()),
            Err(error) => return Err(error.to_string()),
        }
    }
}

/// Checks that a packet survives encoding and decoding. Skips packets with `Unknown` placeholders.
fn check_round_trip(packet: &Packet) {
    if !can_be_sent(&packet.body) {
        return;
    }
    let mut codec = PacketCodec::new();
    codec.on_session();
    let mut bytes = BytesMut::new();
    match codec.encode(packet, &mut bytes) {
        Ok(()) => {}
        // The packet fit in a frame only because the input used a more compact encoding than ours.
        Err(FrameError::TooLarge { .. }) => return,
        Err(error) => panic!("{packet:?} was decoded but cannot be encoded: {error}"),
    }
    let mut again = Vec::new();
    drain(&mut codec, &mut bytes, &mut again).expect("an encoded packet can be decoded");
    assert_eq!(
        again,
        std::slice::from_ref(packet),
        "the round trip must preserve the value"
    );
}

/// Returns `false` for queries, commands and responses from a later protocol version. They decode
/// as `Unknown` and are never encoded.
const fn can_be_sent(body: &Body) -> bool {
    use rm_core::command::{Action, Command, Outcome};
    use rm_core::inspect::{Answer, Query};
    !matches!(
        body,
        Body::Inspect {
            query: Query::Unknown,
            ..
        } | Body::Inspected {
            answer: Answer::Unknown,
            ..
        } | Body::Command {
            command: Command {
                action: Action::Unknown,
                ..
            },
            ..
        } | Body::Commanded {
            outcome: Outcome::Unknown,
            ..
        }
    )
}
