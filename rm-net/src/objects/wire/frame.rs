//! Framing of the object protocol, and the memory that each request may take.

use bytes::{Buf as _, BufMut as _, BytesMut};
use prost::Message as _;

use super::{BadFrame, FRAME_BYTES_MAX, Said, VALUE_BYTES_MAX, pb};

const HEAD_BYTES: usize = 4;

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

/// Takes the next frame out of `input`, if it is whole. Those of a later version are skipped.
pub(crate) fn next(input: &mut BytesMut) -> Result<Option<Said>, BadFrame> {
    while let Some(head) = input.first_chunk::<HEAD_BYTES>() {
        let bytes = usize::try_from(u32::from_be_bytes(*head)).unwrap_or(usize::MAX);
        if bytes > FRAME_BYTES_MAX {
            return Err(BadFrame::TooLong(bytes));
        }
        if input.len() < HEAD_BYTES + bytes {
            return Ok(None);
        }
        input.advance(HEAD_BYTES);
        let packet = pb::Packet::decode(input.split_to(bytes).freeze())?;
        if let Some(said) = packet.said.and_then(|said| said.body) {
            return Ok(Some(said));
        }
    }
    Ok(None)
}

/// The room of one connection, in pieces of 1 KiB: for its requests that are under way, and the answers that are not written.
pub(crate) const ROOM: usize = 65_536;
const PIECE_BYTES: usize = 1 << 10;

/// The room that there must be before something is read. Transactions may wait for long, and what withdraws them comes behind them: so
/// they are refused where there is no room, and not left unread.
pub(crate) fn weight(said: &Said) -> u32 {
    match said {
        Said::Request(pb::Request {
            question: Some(pb::request::Question::Run(_)),
            ..
        }) => 0,
        Said::Request(request) => weight_of(request),
        Said::Introduction(_) | Said::Message(_) | Said::Response(_) => 0,
    }
}

/// The room for a request, or for its answer, whichever is larger.
pub(crate) fn weight_of(request: &pb::Request) -> u32 {
    use pb::request::Question;
    let bytes = match &request.question {
        Some(Question::Read(keys)) => keys.keys.len().saturating_mul(VALUE_BYTES_MAX),
        Some(Question::Find(_) | Question::Marks(_) | Question::Maintenance(_)) => {
            PIECE_BYTES * 4_096
        }
        Some(Question::Withdraw(_) | Question::Confirm(_)) => return 0,
        _ => request.encoded_len(),
    };
    let pieces = bytes.min(FRAME_BYTES_MAX) / PIECE_BYTES + 1;
    u32::try_from(pieces).unwrap_or(u32::MAX)
}
