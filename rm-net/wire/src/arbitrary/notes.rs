//! Strategies for the notes that cluster members exchange.

use proptest::collection::vec;
use proptest::prelude::*;
use rm_core::cluster::MemberNote;
use rm_core::coordination::PromiseMessage;
use rm_core::time::Time;

use super::incarnation;

pub(super) fn member_note() -> impl Strategy<Value = MemberNote> {
    let promise = |(epoch, requester, sent)| {
        let sent = Time::from_nanos(sent);
        MemberNote::Promise(PromiseMessage {
            epoch,
            requester,
            sent,
        })
    };
    prop_oneof![
        (any::<u64>(), vec(incarnation(), 0..4))
            .prop_map(|(next, incarnations)| MemberNote::Closed { next, incarnations }),
        any::<u64>().prop_map(|next| MemberNote::ClosedAck { next }),
        any::<u32>().prop_map(|epoch| MemberNote::Ping { epoch }),
        Just(MemberNote::Pong),
        any::<(u32, u64, u64)>().prop_map(promise),
    ]
    .boxed()
}
