//! Strategies for the notes that cluster members exchange.

use proptest::collection::vec;
use proptest::prelude::*;
use rm_core::cluster::{MemberNote, ReportedRenewals};
use rm_core::coordination::PromiseMessage;
use rm_core::session::packet::OrphanRenewal;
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

pub(super) fn renewals() -> impl Strategy<Value = ReportedRenewals> {
    let duration = || super::duration(crate::limits::DURATION_MAX);
    (duration(), duration()).prop_map(|(floor, pause)| ReportedRenewals { floor, pause })
}

pub(super) fn orphan_renewal() -> impl Strategy<Value = OrphanRenewal> {
    let deadline = any::<u64>().prop_map(Time::from_nanos);
    (any::<u32>(), deadline).prop_map(|(epoch, deadline)| OrphanRenewal { epoch, deadline })
}
