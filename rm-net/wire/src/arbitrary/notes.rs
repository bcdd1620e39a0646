//! Strategies for the notes that cluster members exchange.

use core::num::NonZeroU64;

use proptest::collection::vec;
use proptest::prelude::*;
use rm_core::handover::report::{MemberNote, PromiseMessage, ReportedRenewals};
use rm_core::id::Stamp;
use rm_core::item::OrphanRenewal;
use rm_core::semaphore_limits::{Announcement, AnnouncementAck, CloseRequest, LimitId, Verdict};
use rm_core::time::Time;

use super::{incarnation, key};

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
        announcement().prop_map(|it| MemberNote::Limits(Box::new(it))),
        announcement_ack().prop_map(|it| MemberNote::LimitsAck(Box::new(it))),
        Just(MemberNote::Pong),
        any::<(u32, u64, u64)>().prop_map(promise),
    ]
    .boxed()
}

fn limit_ids() -> impl Strategy<Value = Vec<LimitId>> {
    let id = any::<(u64, NonZeroU64)>().prop_map(|(name, limit)| LimitId { name, limit });
    vec(id, 0..3)
}

fn announcement() -> impl Strategy<Value = Announcement> {
    let request = (key(), any::<(NonZeroU64, u64, bool)>());
    let request = request.prop_map(|(key, (limit, since, recalls))| CloseRequest {
        key,
        limit,
        since: Stamp(since),
        recalls,
    });
    let lists = (limit_ids(), limit_ids(), vec(request, 0..3));
    (any::<(u64, u32, bool)>(), lists).prop_map(
        |((number, epoch, is_complete), (withdrawn, added, requests))| Announcement {
            number,
            epoch,
            withdrawn,
            added,
            is_complete,
            requests,
        },
    )
}

fn announcement_ack() -> impl Strategy<Value = AnnouncementAck> {
    let verdict = prop_oneof![
        Just(Verdict::Undecided),
        Just(Verdict::Closed),
        Just(Verdict::Recalling),
        Just(Verdict::InUse),
    ];
    let fields = any::<(u64, u32, bool, bool)>();
    (fields, limit_ids(), vec(verdict, 0..3)).prop_map(
        |((number, answered, is_informed, is_out_of_room), siblings, verdicts)| AnnouncementAck {
            number,
            answered,
            siblings,
            is_informed,
            is_out_of_room,
            verdicts,
        },
    )
}

pub(super) fn renewals() -> impl Strategy<Value = ReportedRenewals> {
    let duration = || super::duration(crate::limits::DURATION_MAX);
    (duration(), duration()).prop_map(|(floor, pause)| ReportedRenewals { floor, pause })
}

pub(super) fn orphan_renewal() -> impl Strategy<Value = OrphanRenewal> {
    let deadline = any::<u64>().prop_map(Time::from_nanos);
    (any::<u32>(), deadline).prop_map(|(epoch, deadline)| OrphanRenewal { epoch, deadline })
}
