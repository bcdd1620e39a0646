//! The numbered messages that the debtor and the creditor exchange. They serve only to carry
//! sequence numbers.

use rm_core::credit::Opaque;
use rm_core::id::{Class, Incarnation, LoanId, Order, ResourceKey, Stamp, TypeId};
use rm_core::item::Item;
use rm_core::message::Message;

/// Builds the debtor-to-creditor item with the given sequence number.
pub(crate) fn upward(number: u64) -> Item {
    let order = Order {
        class: Class::New,
        stamp: Stamp(0),
        party: Incarnation::default(),
        seq: number,
    };
    item(Message::Unwant { order })
}

/// Builds the creditor-to-debtor item with the given sequence number.
pub(crate) fn downward(number: u64) -> Item {
    let loan = LoanId {
        epoch: 0,
        counter: number as u32,
    };
    item(Message::Limit { loan, limit: 0 })
}

/// Counts a received item and checks that it is the next one in its session and direction.
pub(crate) fn hear(heard: &mut u64, item: &Item) -> Result<(), String> {
    let number = match &item.message {
        Message::Unwant { order } => order.seq,
        Message::Limit { loan, .. } => u64::from(loan.counter),
        other => return Err(format!("unexpected message {other:?}")),
    };
    *heard += 1;
    if *heard == number {
        Ok(())
    } else {
        Err(format!("expected item {heard}, but received item {number}"))
    }
}

fn item(message: Message<Opaque>) -> Item {
    let key = ResourceKey::new(b"r").expect("a one-byte name is valid");
    Item {
        type_id: TypeId(1),
        let_go: None,
        capital: None,
        key,
        message,
    }
}
