//! Tests of the wire format: round trips, rejection of invalid input, and encodings that must not
//! change.

use core::time::Duration;
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use rm_core::credit::Classes;
use rm_core::credit::{CompatibilityClass, Opaque};
use rm_core::deadlock::{Link, Probe};
use rm_core::id::{
    Boot, Class, Incarnation, LoanId, NodeId, Note, Order, ResourceKey, Stamp, TypeId, Version,
};
use rm_core::inspect::{Answer, Query};
use rm_core::item::Item;
use rm_core::message::{Message, Want};
use rm_core::value::{Value, ValueState};
use rm_protocol::session::Ticket;
use rm_protocol::session::packet::{Body, Hello, Packet, Release, Welcome};

use super::limits::{
    CREDIT_BYTES_MAX, DURATION_MAX, LEASE_MAX, NAME_BYTES_MAX, TEXT_BYTES_MAX, VALUE_BYTES_MAX,
};
use super::list_scan::Field;
use super::*;

mod fast_codec;
mod golden;
pub(crate) mod schema;
mod trace;

proptest! {
    #[test]
    fn every_packet_round_trips(packet in arbitrary::packet()) {
        prop_assert_eq!(decode(encoded(&packet)), Ok(packet));
    }

    #[test]
    fn arbitrary_bytes_are_handled_safely(bytes in vec(any::<u8>(), 0..600)) {
        check_decoding(bytes)?;
    }

    #[test]
    fn truncated_packet_is_handled_safely(packet in arbitrary::packet(), cut in any::<prop::sample::Index>()) {
        let mut bytes = encoded(&packet).to_vec();
        bytes.truncate(cut.index(bytes.len() + 1));
        check_decoding(bytes)?;
    }

    #[test]
    fn packet_with_flipped_bits_is_handled_safely(
        packet in arbitrary::packet(),
        flips in vec((any::<prop::sample::Index>(), 0..8), 1..6),
    ) {
        let mut bytes = encoded(&packet).to_vec();
        for (at, bit) in flips {
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                bytes[at] ^= 1_u8 << bit;
            }
        }
        check_decoding(bytes)?;
    }
}

/// Checks that decoding does not panic, that both decoders agree, and that any decoded packet can
/// be encoded again.
fn check_decoding(bytes: Vec<u8>) -> Result<(), TestCaseError> {
    let bytes = Bytes::from(bytes);
    if let Some(packet) = fast_decode::packet(&bytes) {
        prop_assert_eq!(decode_generated(bytes.clone()), Ok(packet));
    }
    if let Ok(packet) = decode(bytes) {
        prop_assert_eq!(decode(encoded(&packet)), Ok(packet));
    }
    Ok(())
}

#[test]
fn a_value_over_the_limit_is_refused() {
    let most = data(vec![item(b"k", returning(&[1; VALUE_BYTES_MAX]))]);
    assert_eq!(decode(encoded(&most)), Ok(most));
    let error = Err(WireError::Length {
        field: "Value.bytes",
        bytes: VALUE_BYTES_MAX + 1,
        min: 0,
        max: VALUE_BYTES_MAX,
    });
    let over = data(vec![item(b"k", returning(&[1; VALUE_BYTES_MAX + 1]))]);
    assert_eq!(encode(&over, &mut BytesMut::new()), error);
    let value = field(3, &[1; VALUE_BYTES_MAX + 1]);
    let over = [field(1, b""), field(4, &value)].concat();
    assert_eq!(decode(in_item(5, &over)).map(drop), error);
}

#[test]
fn unknown_field_in_a_value_is_ignored() {
    let value = field(4, &[field(3, b"ab"), field(9, b"later")].concat());
    let packet = decode(in_item(5, &[field(1, b""), value].concat())).expect("understood");
    let Body::Data { items, .. } = packet.body else {
        panic!("expected a data packet");
    };
    assert!(
        matches!(&items[0].message, Message::Return { value: Some(value), .. } if *value.bytes == *b"ab")
    );
}

/// Returns a `Return` message that carries a possibly stale value with version 300.
fn returning(bytes: &[u8]) -> Message<Opaque> {
    Message::Return {
        loan: LoanId::default(),
        delta: Opaque::default(),
        fence: 0,
        classes: Classes::NONE,
        value: Some(Arc::new(Value {
            version: 300,
            state: ValueState::Doubtful,
            bytes: bytes.into(),
        })),
    }
}

#[test]
fn a_want_is_small() {
    let bytes = encoded(&data(vec![item(b"volume/42", want())]));
    assert!(bytes.len() < 100, "{} bytes", bytes.len());
}

#[test]
fn names_have_1_to_255_bytes() {
    for bytes in [1, NAME_BYTES_MAX] {
        let packet = packet(Body::Hello(hello(&vec![0xff; bytes])));
        assert_eq!(decode(encoded(&packet)), Ok(packet));
    }
    for bytes in [0, NAME_BYTES_MAX + 1] {
        let name = vec![0xff; bytes];
        let error = Err(WireError::Length {
            field: "Hello.name",
            bytes,
            min: 1,
            max: NAME_BYTES_MAX,
        });
        let mut out = BytesMut::new();
        assert_eq!(
            encode(&packet(Body::Hello(hello(&name))), &mut out),
            error.clone()
        );
        assert!(out.is_empty());
        let hello = field(6, &field(2, &name));
        assert_eq!(decode(hello.into()).map(drop), error);
    }
}

#[test]
fn a_resource_without_a_name_is_refused() {
    let unwant = field(9, &field(1, b""));
    let item = [field(2, b""), unwant].concat();
    let error = decode(field(3, &field(3, &item)).into()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "Item.key has 0 bytes, but must have 1 to 255"
    );
}

#[test]
fn a_credit_over_the_limit_is_refused() {
    let message = |bytes| Message::Return {
        loan: LoanId::default(),
        delta: Opaque(vec![1; bytes].into()),
        fence: 0,
        value: None,
        classes: Classes::NONE,
    };
    let most = data(vec![item(b"k", message(CREDIT_BYTES_MAX))]);
    assert_eq!(decode(encoded(&most)), Ok(most));
    let over = data(vec![item(b"k", message(CREDIT_BYTES_MAX + 1))]);
    assert!(matches!(
        encode(&over, &mut BytesMut::new()),
        Err(WireError::Length {
            field: "Return.delta",
            ..
        })
    ));
    let over = [field(1, b""), field(2, &vec![1; CREDIT_BYTES_MAX + 1])].concat();
    assert!(matches!(
        decode(in_item(5, &over)),
        Err(WireError::Length {
            field: "Return.delta",
            ..
        })
    ));
}

#[test]
fn a_note_over_the_limit_is_refused() {
    for (bytes, fits) in [(128, true), (129, false)] {
        let note = field(6, &field(1, &vec![b'x'; bytes]));
        let want = [field(1, b""), note].concat();
        assert_eq!(decode(in_item(3, &want)).is_ok(), fits);
    }
}

#[test]
fn overlong_text_is_truncated_on_encode_and_rejected_on_decode() {
    let long = packet(Body::Bye {
        is_final: false,
        reason: "€".repeat(TEXT_BYTES_MAX),
    });
    let Ok(Packet {
        body: Body::Bye { reason, .. },
        ..
    }) = decode(encoded(&long))
    else {
        panic!("expected a Bye packet");
    };
    assert_eq!(reason, "€".repeat(TEXT_BYTES_MAX / 3));
    let received = field(9, &field(1, &vec![b'x'; TEXT_BYTES_MAX + 1]));
    assert!(matches!(
        decode(received.into()),
        Err(WireError::Length {
            field: "Bye.reason",
            ..
        })
    ));
}

#[test]
fn overlong_deadline_is_clamped_on_encode() {
    let Message::Want(mut far) = want() else {
        unreachable!("expected a Want message");
    };
    far.deadline = Some(Duration::MAX);
    let bytes = encoded(&data(vec![item(b"k", Message::Want(far.clone()))]));
    far.deadline = Some(DURATION_MAX);
    assert_eq!(
        decode(bytes),
        Ok(data(vec![item(b"k", Message::Want(far))]))
    );
}

#[test]
fn overlong_deadline_is_rejected_on_decode() {
    let want = [field(1, b""), number(5, u64::MAX)].concat();
    assert!(matches!(
        decode(in_item(3, &want)),
        Err(WireError::Span {
            field: "Want.deadline",
            ..
        })
    ));
}

#[test]
fn lease_of_zero_or_more_than_a_day_is_rejected() {
    for lease in [Duration::ZERO, LEASE_MAX + Duration::from_nanos(1)] {
        let sent = packet(Body::Welcome(welcome(lease)));
        assert!(encode(&sent, &mut BytesMut::new()).is_err());
        let received = [field(2, b"a"), number(6, lease.as_nanos() as u64)].concat();
        assert!(matches!(
            decode(field(7, &received).into()),
            Err(WireError::Span {
                field: "Welcome.lease",
                ..
            })
        ));
    }
}

#[test]
fn a_refusal_with_a_long_value_is_refused() {
    let value = field(5, &field(3, &[0; 1025]));
    let busy = [field(1, &[]), field(2, &[number(3, 1), value].concat())].concat();
    assert!(matches!(
        decode(in_item(11, &busy)),
        Err(WireError::Length {
            field: "Blocker.value",
            bytes: 1025,
            ..
        })
    ));
}

#[test]
fn sequence_number_overflow_is_rejected() {
    let unwant = [field(2, b"k"), field(9, &field(1, b""))].concat();
    let data = [number(2, u64::MAX), field(3, &unwant)].concat();
    assert!(matches!(
        decode(field(3, &data).into()),
        Err(WireError::Sequence {
            first: u64::MAX,
            items: 1
        })
    ));
}

#[test]
fn a_list_over_its_limit_is_refused_however_small_its_elements() {
    // Each path lists the field numbers that lead from the packet to the repeated field.
    let lists: [(&'static str, &[u32], usize); 8] = [
        ("Data.items", &[3, 3], 64),
        ("Grant.steps", &[3, 3, 4, 5], 64),
        ("Recall.steps", &[3, 3, 6, 2], 64),
        ("Deny.blockers", &[3, 3, 10, 4], 8),
        ("Busy.blockers", &[3, 3, 11, 2], 8),
        ("ListAnswer.resources", &[12, 2, 1], 1_000),
        ("ResourceView.entries", &[12, 3, 1, 4], 256),
        ("StatusAnswer.counters", &[12, 4, 10], 256),
    ];
    for (name, path, max) in lists {
        let (list, outer) = path.split_last().unwrap();
        let packet = |count| {
            let elements = field(*list, b"").repeat(count);
            outer
                .iter()
                .rev()
                .fold(elements, |inside, number| field(*number, &inside))
        };
        let count = Err(WireError::Count { field: name, max });
        assert_eq!(decode(packet(max + 1).into()).map(drop), count);
        assert_ne!(decode(packet(max).into()).map(drop), count);
    }
}

#[test]
fn duplicate_message_field_cannot_bypass_a_list_limit() {
    let part = field(3, &field(3, b"").repeat(60));
    assert_eq!(
        decode(part.repeat(2).into()),
        Err(WireError::Count {
            field: "Packet.data",
            max: 1
        })
    );
}

#[test]
fn too_many_items_in_one_packet_are_not_sent() {
    let items = vec![item(b"k", want()); 65];
    assert!(matches!(
        encode(&data(items), &mut BytesMut::new()),
        Err(WireError::Count {
            field: "Data.items",
            ..
        })
    ));
}

#[test]
fn missing_required_field_is_rejected() {
    let fields: [(&'static str, u32); 13] = [
        ("Want.order", 3),
        ("Grant.loan", 4),
        ("Return.loan", 5),
        ("Recall.loan", 6),
        ("Limit.loan", 7),
        ("AskLimit.loan", 8),
        ("Unwant.order", 9),
        ("Deny.order", 10),
        ("Busy.order", 11),
        ("Claim.loan", 12),
        ("Claimed.old", 13),
        ("Unclaimed.old", 14),
        ("Revoke.loan", 15),
    ];
    for (name, number) in fields {
        let missing = Err(WireError::Missing { field: name });
        assert_eq!(decode(in_item(number, b"")), missing);
    }
}

#[test]
fn unknown_enum_value_is_rejected() {
    for value in [0, 7] {
        let refuse = field(10, &number(1, value));
        let error = decode(refuse.into()).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("Refuse.code has the unknown value {value}")
        );
    }
    let order = field(1, &number(1, 2));
    let error = decode(in_item(9, &order)).unwrap_err();
    assert_eq!(error.to_string(), "Order.class has the unknown value 2");
}

#[test]
fn unknown_field_is_ignored_at_any_level() {
    let unknown = [number(29, 5), field(30, b"later"), number(31, 0)].concat();
    let order = field(1, &[number(5, 4), unknown.clone()].concat());
    let unwant = field(9, &[order, unknown.clone()].concat());
    let item = field(3, &[field(2, b"k"), unwant, unknown.clone()].concat());
    let data = field(3, &[item, unknown.clone()].concat());
    let unknown_body = field(40, b"");
    let bytes = [unknown, data, unknown_body].concat();
    let Body::Data { items, .. } = decode(bytes.into()).unwrap().body else {
        panic!("expected a data packet");
    };
    assert!(matches!(&items[0].message, Message::Unwant { order } if order.seq == 4));
}

#[test]
fn unknown_body_is_distinguished_from_missing_body() {
    for later in [36, 40, 63, 5_000] {
        let bytes = [number(1, 9), field(later, b"later")].concat();
        let unknown = Err(WireError::UnknownBody { field: later });
        assert_eq!(decode(bytes.into()), unknown);
    }
    for bytes in [vec![], number(1, 9), field(17, b"later")] {
        let missing = Err(WireError::Missing {
            field: "Packet.body",
        });
        assert_eq!(decode(bytes.into()), missing);
    }
}

#[test]
fn unknown_item_kind_is_an_error() {
    let missing = Err(WireError::Missing {
        field: "Item.message",
    });
    assert_eq!(decode(in_item(33, b"later")), missing);
}

#[test]
fn newer_query_or_answer_decodes_as_unknown() {
    let inspect = field(11, &[number(1, 3), field(9, b"later")].concat());
    let query = Query::Unknown;
    assert_eq!(
        decode(inspect.into()).unwrap().body,
        Body::Inspect { id: 3, query }
    );
    let inspected = field(12, &[number(1, 3), field(9, b"later")].concat());
    let answer = Answer::Unknown;
    assert_eq!(
        decode(inspected.into()).unwrap().body,
        Body::Inspected { id: 3, answer }
    );
}

#[test]
fn invalid_utf8_text_is_rejected() {
    let bye = field(9, &field(1, &[0xff]));
    assert!(matches!(
        decode(bye.into()),
        Err(WireError::Malformed { .. })
    ));
}

fn packet(body: Body) -> Packet {
    Packet {
        epoch: 1,
        stamp: Stamp(7),
        wall_nanos: 0,
        body,
    }
}

fn data(items: Vec<Item>) -> Packet {
    packet(Body::Data {
        ack: 9,
        first: 10,
        items,
    })
}

fn item(key: &[u8], message: Message<Opaque>) -> Item {
    Item {
        type_id: TypeId(1),
        let_go: None,
        capital: None,
        key: ResourceKey::new(key).unwrap(),
        message,
    }
}

fn want() -> Message<Opaque> {
    Message::Want(Want {
        order: Order {
            class: Class::Convert,
            stamp: Stamp(4),
            party: Incarnation {
                node: NodeId(5),
                boot: Boot(6),
            },
            seq: 7,
        },
        version: Version(2),
        level: credit(2),
        is_increment: false,
        try_only: true,
        deadline: Some(Duration::from_micros(1)),
        note: Some(Note::new("r", "", "")),
    })
}

fn credit(bytes: u8) -> Opaque {
    Opaque((1..=bytes).collect())
}

fn hello(name: &[u8]) -> Hello {
    Hello {
        version: 1,
        release: Release::default(),
        name: name.into(),
        boot: Boot(3),
        ticket: Ticket([9; 16]),
        session: 4,
        reg: 5,
        next_expected: 6,
        capitals: Vec::new(),
        options: Default::default(),
    }
}

fn welcome(lease: Duration) -> Welcome {
    Welcome {
        version: 1,
        release: Release::default(),
        name: b"a".into(),
        boot: Boot(3),
        reg: 4,
        next_expected: 5,
        lease,
        checks_capitals: false,
    }
}

fn encoded(packet: &Packet) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(packet, &mut bytes).unwrap();
    bytes.freeze()
}

/// Asserts that `packet` encodes to `hex`, which may contain spaces for readability.
fn assert_bytes(packet: &Packet, hex: &str) {
    use core::fmt::Write as _;
    let bytes = encoded(packet)
        .iter()
        .fold(String::new(), |mut text, byte| {
            write!(text, "{byte:02x}").unwrap();
            text
        });
    assert_eq!(bytes, hex.replace(' ', ""));
}

/// Encodes a length-delimited field.
fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut out = varint(u64::from(number << 3 | 2));
    out.extend(varint(bytes.len() as u64));
    out.extend(bytes);
    out
}

/// Encodes a varint field.
fn number(number: u32, value: u64) -> Vec<u8> {
    [varint(u64::from(number << 3)), varint(value)].concat()
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
    out
}

/// Encodes a packet with a single item, whose message has the field number `number`.
fn in_item(number: u32, message: &[u8]) -> Bytes {
    let item = [field(2, b"k"), field(number, message)].concat();
    field(3, &field(3, &item)).into()
}
