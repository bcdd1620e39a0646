//! Tests of trace contexts on the wire. A context is carried in a request's description (`Note`),
//! and an invalid context is ignored.

use rm_core::id::NOTE_BYTES_MAX;
use rm_core::trace::TraceContext;

use super::*;

fn trace() -> TraceContext {
    TraceContext::new(0xab, 0xcd, 1).expect("the IDs are nonzero")
}

/// Returns an item with a traced `Want` message. The item also carries the description of the
/// request that released the credit.
fn traced() -> Item {
    let note = Note::with_trace("w", "", "n", Some(trace()));
    let Message::Want(want) = want() else {
        unreachable!("expected a Want message");
    };
    let want = Want {
        note: Some(Arc::clone(&note)),
        ..want
    };
    Item {
        let_go: Some(note),
        capital: None,
        ..item(b"k", Message::Want(want))
    }
}

/// Encodes the traced item, applies `change` as a faulty peer might, and decodes the result.
fn read_after(change: impl FnOnce(&mut pb::Item)) -> Item {
    let mut bytes = BytesMut::new();
    encode(&data(vec![traced()]), &mut bytes).expect("within limits");
    let mut packet = pb::Packet::decode(bytes.freeze()).expect("the packet was just encoded");
    let Some(pb::packet::Body::Data(data)) = &mut packet.body else {
        panic!("expected a data packet");
    };
    change(&mut data.items[0]);
    let read = decode(packet.encode_to_vec().into()).expect("the packet is valid");
    let Body::Data { mut items, .. } = read.body else {
        panic!("expected a data packet");
    };
    items.remove(0)
}

fn trace_of(item: &Item) -> Option<TraceContext> {
    let Message::Want(want) = &item.message else {
        panic!("expected a Want message");
    };
    want.note.as_ref().expect("the want has a note").trace()
}

#[test]
fn trace_is_carried_by_request_and_releaser_notes() {
    let read = read_after(|_| {});
    assert_eq!(read, traced());
    assert_eq!(trace_of(&read), Some(trace()));
}

#[test]
fn invalid_trace_is_dropped_and_the_request_is_kept() {
    for bytes in [&[1; 24][..], &[1; 26], &[0; 25]] {
        let read = read_after(|item| {
            let Some(pb::item::Message::Want(want)) = &mut item.message else {
                panic!("expected a Want message");
            };
            want.note.as_mut().expect("the want has a note").trace = Bytes::copy_from_slice(bytes);
        });
        assert_eq!(trace_of(&read), None);
    }
}

#[test]
fn invalid_releaser_note_is_dropped() {
    let read = read_after(|item| {
        item.let_go
            .as_mut()
            .expect("the item has a releaser note")
            .label = "x".repeat(NOTE_BYTES_MAX + 1);
    });
    assert_eq!(read.let_go, None);
    assert_eq!(trace_of(&read), Some(trace()));
}
