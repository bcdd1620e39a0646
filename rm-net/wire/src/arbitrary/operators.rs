//! Strategies for operator commands, their outcomes, and the server state that operators query.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use rm_core::command::{Action, Command, Force, LoanEnd, Outcome, Released};
use rm_core::id::TypeId;
use rm_core::inspect::{
    CoordinatorView, DataDirView, HealthView, HotResource, LongWait, MembersView, NodeRole,
    NodeState, TopView,
};

use super::{duration, key, members as view, order, text};
use crate::limits::DURATION_MAX;

pub(super) fn role() -> impl Strategy<Value = NodeRole> {
    prop_oneof![
        Just(NodeRole::Standalone),
        Just(NodeRole::Member),
        Just(NodeRole::Relay),
    ]
}

pub(super) fn node_state() -> impl Strategy<Value = NodeState> {
    prop_oneof![
        Just(NodeState::Active),
        Just(NodeState::Gathering),
        Just(NodeState::Suspended),
        Just(NodeState::Leaving),
        Just(NodeState::Outside),
    ]
}

fn address() -> impl Strategy<Value = String> {
    text().prop_map(|text| format!("{text}:1"))
}

fn coordinator() -> impl Strategy<Value = CoordinatorView> {
    let texts = (text(), text(), text(), vec(text(), 0..4));
    (texts, any::<bool>(), duration(DURATION_MAX)).prop_map(
        |((kind, last_error, version, warnings), is_connected, latency)| CoordinatorView {
            kind,
            is_connected,
            last_error,
            version,
            latency,
            warnings,
        },
    )
}

pub(super) fn members() -> impl Strategy<Value = MembersView> {
    let spans = (option::of(duration(DURATION_MAX)), duration(DURATION_MAX));
    let lists = (option::of(view()), vec(text(), 0..4));
    let kinds = (role(), node_state(), coordinator());
    let texts = (text(), text());
    (texts, any::<u64>(), spans, lists, kinds).prop_map(
        |((node, creditor), reg, (good_for, grace), (view, missing), kinds)| {
            let (role, node_state, coordinator) = kinds;
            MembersView {
                node,
                reg,
                role,
                standing: node_state,
                view,
                missing,
                good_for,
                coordinator,
                grace,
                creditor,
            }
        },
    )
}

pub(super) fn health() -> impl Strategy<Value = HealthView> {
    let data_dir =
        (text(), any::<u64>(), text()).prop_map(|(path, free_bytes, error)| DataDirView {
            path,
            free_bytes,
            error,
        });
    let texts = (text(), text(), text(), option::of(data_dir));
    let numbers = any::<(u32, u64, u64, u64, u64, u32)>();
    (texts, numbers, any::<(bool, bool)>()).prop_map(
        |((node, software, clock, data_dir), numbers, (counts_suspend, is_secured))| {
            let (wire, wall_nanos, clock_nanos, files, files_max, sessions_max) = numbers;
            HealthView {
                node,
                software,
                wire,
                wall_nanos,
                clock_nanos,
                clock,
                counts_suspend,
                is_secured,
                rules: u32::from(is_secured),
                anonymous: if is_secured {
                    "read write".into()
                } else {
                    String::new()
                },
                files,
                files_max,
                sessions_max,
                data_dir,
            }
        },
    )
}

pub(super) fn top() -> impl Strategy<Value = TopView> {
    let hot = (any::<(u32, u64, u64, u64)>(), text(), key()).prop_map(|(numbers, name, key)| {
        let (type_id, grants, recalls, uncertain) = numbers;
        HotResource {
            type_id: TypeId(type_id),
            type_name: name,
            key,
            grants,
            recalls,
            uncertain,
        }
    });
    let texts = (text(), text(), text(), text(), text());
    let places = (order(), option::of(order()));
    let wait = (any::<u32>(), texts, key(), duration(DURATION_MAX), places).prop_map(
        |(type_id, (type_name, node, via, mode, label), key, age, (order, transaction))| LongWait {
            type_id: TypeId(type_id),
            type_name,
            key,
            node,
            via,
            mode,
            label,
            age,
            order,
            transaction,
        },
    );
    let lists = (vec(hot, 0..4), vec(wait, 0..4));
    (text(), duration(DURATION_MAX), lists, any::<u64>()).prop_map(
        |(node, uptime, (hot, waits), omitted)| TopView {
            node,
            uptime,
            hot,
            waits,
            omitted,
        },
    )
}

pub(super) fn command() -> impl Strategy<Value = Command> {
    let force = prop_oneof![Just(Force::Polite), Just(Force::Now)];
    let action = prop_oneof![
        (text(), duration(DURATION_MAX)).prop_map(|(node, within)| Action::Drain { node, within }),
        (any::<u32>(), key(), force).prop_map(|(type_id, key, force)| Action::Release {
            type_id: TypeId(type_id),
            key,
            force,
        }),
        Just(Action::Unknown),
    ];
    (action, text(), text()).prop_map(|(action, reason, by)| Command { action, reason, by })
}

pub(super) fn outcome() -> impl Strategy<Value = Outcome> {
    let end = prop_oneof![
        Just(LoanEnd::Returned),
        duration(DURATION_MAX).prop_map(|ends_in| LoanEnd::Silent { ends_in }),
        duration(DURATION_MAX).prop_map(|believed_for| LoanEnd::Closed { believed_for }),
    ];
    let released = (text(), end).prop_map(|(node, end)| Released { node, end });
    prop_oneof![
        Just(Outcome::Unknown),
        text().prop_map(|text| Outcome::Refused { text }),
        text().prop_map(|text| Outcome::NotAllowed { text }),
        (text(), address()).prop_map(|(node, address)| Outcome::Elsewhere { node, address }),
        Just(Outcome::Draining),
        (vec(released, 0..4), any::<(u32, u32)>()).prop_map(|(loans, (omitted, own_holds))| {
            Outcome::Released {
                loans,
                omitted,
                own_holds,
            }
        }),
    ]
}
