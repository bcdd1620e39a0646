//! Strategies for borrower lists.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use rm_core::handover::lists::{BorrowerChange, BorrowerChanges, BorrowerEntry, KeptBorrowers};
use rm_core::handover::summary::{NameSummary, SummaryPattern};
use rm_core::id::NodeId;
use rm_core::view::RootId;

use super::incarnation;

pub(super) fn names() -> impl Strategy<Value = NameSummary> {
    let pattern = |(bytes, is_prefix): (Vec<u8>, bool)| match is_prefix {
        true => SummaryPattern::Prefix(bytes.into()),
        false => SummaryPattern::Name(bytes.into()),
    };
    let patterns = vec(
        (vec(any::<u8>(), 0..4), any::<bool>()).prop_map(pattern),
        0..4,
    );
    patterns.prop_map(NameSummary::from_iter).boxed()
}

fn entry() -> impl Strategy<Value = BorrowerEntry> {
    let entry = |(node_name, names): (String, _)| BorrowerEntry {
        node_name: node_name.into(),
        names,
    };
    ("[a-z]{0,2}", names()).prop_map(entry).boxed()
}

pub(super) fn kept() -> impl Strategy<Value = KeptBorrowers> {
    let kept = |((node, reg), is_complete, parties)| KeptBorrowers {
        of: RootId {
            node: NodeId(node),
            reg,
        },
        is_complete,
        parties,
    };
    let parties = vec((incarnation(), entry()), 0..4);
    (any::<(u64, u64)>(), any::<bool>(), parties).prop_map(kept)
}

pub(super) fn changes() -> impl Strategy<Value = BorrowerChanges> {
    let change = (incarnation(), option::of(entry()), any::<bool>());
    let change = change.prop_map(|(party, entry, is_addition)| BorrowerChange {
        party,
        entry,
        is_addition,
    });
    (any::<u32>(), any::<u64>(), vec(change, 0..4)).prop_map(|(first, initial, changes)| {
        BorrowerChanges {
            first: first.into(),
            initial,
            changes,
        }
    })
}
