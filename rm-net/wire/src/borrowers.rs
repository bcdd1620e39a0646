//! Encoding and decoding of borrower lists.
//!
//! An absent entry or summary covers every name. Such values are omitted when they are sent.

use bytes::Bytes;
use rm_core::handover::lists::{BorrowerChange, BorrowerChanges, BorrowerEntry, KeptBorrowers};
use rm_core::handover::summary::{NameSummary, PATTERNS_MAX, SummaryPattern};
use rm_core::id::{Incarnation, NodeId};
use rm_core::view::RootId;

use super::limits::{self, NAME_BYTES_MAX};
use super::{WireError, generated as pb, message_in, try_map};

pub(super) const fn run_out(incarnation: Incarnation) -> pb::Run {
    pb::Run {
        node: incarnation.node.0,
        boot: incarnation.boot.0,
    }
}

pub(super) const fn run_in(run: pb::Run) -> Incarnation {
    message_in::incarnation(run.node, run.boot)
}

pub(super) const fn root_out(root: &RootId) -> pb::Root {
    pb::Root {
        node: root.node.0,
        reg: root.reg,
    }
}

pub(super) const fn root_in(root: pb::Root) -> RootId {
    RootId {
        node: NodeId(root.node),
        reg: root.reg,
    }
}

pub(super) fn kept_out(kept: &KeptBorrowers) -> Result<pb::KeptBorrowers, WireError> {
    limits::count("KeptBorrowers.runs", kept.parties.len(), limits::RUNS_MAX)?;
    let entries = kept.parties.iter().map(|(_, entry)| entry);
    let is_default = |entry: &BorrowerEntry| *entry == BorrowerEntry::default();
    let entries = match entries.clone().all(is_default) {
        true => Vec::new(),
        false => try_map(entries, entry_out)?,
    };
    let runs = kept.parties.iter().map(|&(party, _)| run_out(party));
    Ok(pb::KeptBorrowers {
        of: Some(root_out(&kept.of)),
        complete: kept.is_complete,
        runs: runs.collect(),
        entries,
    })
}

pub(super) fn kept_in(kept: pb::KeptBorrowers) -> Result<KeptBorrowers, WireError> {
    let of = message_in::required("KeptBorrowers.of", kept.of)?;
    let mut entries = kept.entries.into_iter();
    let party = |run| Ok((run_in(run), entry_in(entries.next().unwrap_or_default())?));
    Ok(KeptBorrowers {
        of: root_in(of),
        is_complete: kept.complete,
        parties: try_map(kept.runs, party)?,
    })
}

pub(super) fn changes_out(told: &BorrowerChanges) -> Result<pb::BorrowerChanges, WireError> {
    let count = told.changes.len();
    limits::count("BorrowerChanges.changes", count, limits::RUNS_MAX)?;
    limits::sequence(told.first.saturating_add(1), count)?;
    let change = |change: &BorrowerChange| {
        let entry = change.entry.as_ref().map(entry_out).transpose()?;
        Ok(pb::BorrowerChange {
            run: Some(run_out(change.party)),
            gone: entry.is_none(),
            is_addition: change.is_addition,
            entry: entry.filter(|entry| *entry != pb::BorrowerEntry::default()),
        })
    };
    Ok(pb::BorrowerChanges {
        first: told.first,
        initial: told.initial,
        changes: try_map(&told.changes, change)?,
    })
}

pub(super) fn changes_in(told: pb::BorrowerChanges) -> Result<BorrowerChanges, WireError> {
    limits::sequence(told.first.saturating_add(1), told.changes.len())?;
    let change = |change: pb::BorrowerChange| {
        let entry = entry_in(change.entry.unwrap_or_default())?;
        Ok(BorrowerChange {
            party: run_in(message_in::required("BorrowerChange.run", change.run)?),
            entry: (!change.gone).then_some(entry),
            is_addition: change.is_addition,
        })
    };
    Ok(BorrowerChanges {
        first: told.first,
        initial: told.initial,
        changes: try_map(told.changes, change)?,
    })
}

fn entry_out(entry: &BorrowerEntry) -> Result<pb::BorrowerEntry, WireError> {
    Ok(pb::BorrowerEntry {
        node_name: message_in::text("BorrowerEntry.node_name", entry.node_name.to_string())?,
        names: names_out(&entry.names)?,
    })
}

fn entry_in(entry: pb::BorrowerEntry) -> Result<BorrowerEntry, WireError> {
    Ok(BorrowerEntry {
        node_name: message_in::text("BorrowerEntry.node_name", entry.node_name)?.into(),
        names: names_in(entry.names)?,
    })
}

pub(super) fn names_out(summary: &NameSummary) -> Result<Option<pb::NameSummary>, WireError> {
    if summary.is_everything() {
        return Ok(None);
    }
    let mut encoded = pb::NameSummary::default();
    for pattern in summary.patterns() {
        match pattern {
            SummaryPattern::Name(name) => encoded.names.push(Bytes::copy_from_slice(name)),
            SummaryPattern::Prefix(prefix) => encoded.prefixes.push(Bytes::copy_from_slice(prefix)),
        }
    }
    check_names(&encoded)?;
    Ok(Some(encoded))
}

pub(super) fn names_in(summary: Option<pb::NameSummary>) -> Result<NameSummary, WireError> {
    let Some(summary) = summary else {
        return Ok(NameSummary::everything());
    };
    check_names(&summary)?;
    let names = (summary.names.iter()).map(|name| SummaryPattern::Name(name[..].into()));
    let prefixes =
        (summary.prefixes.iter()).map(|prefix| SummaryPattern::Prefix(prefix[..].into()));
    Ok(names.chain(prefixes).collect())
}

fn check_names(summary: &pb::NameSummary) -> Result<(), WireError> {
    let count = summary.names.len() + summary.prefixes.len();
    limits::count("NameSummary.names", count, PATTERNS_MAX)?;
    let mut patterns = summary.names.iter().chain(&summary.prefixes);
    patterns
        .try_for_each(|bytes| limits::length("NameSummary.names", bytes.len(), 0, NAME_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn borrowers_of_a_release_without_summaries_may_have_any_name() {
        let (run, unknown) = (pb::Run::default(), BorrowerEntry::default());
        assert!(unknown.names.is_everything());

        let kept = kept_in(pb::KeptBorrowers {
            of: Some(pb::Root::default()),
            runs: vec![run],
            ..pb::KeptBorrowers::default()
        });
        assert_eq!(kept.unwrap().parties, [(run_in(run), unknown.clone())]);

        let added = pb::BorrowerChange {
            run: Some(run),
            ..pb::BorrowerChange::default()
        };
        let batch = changes_in(pb::BorrowerChanges {
            changes: vec![added],
            ..pb::BorrowerChanges::default()
        });
        assert_eq!(batch.unwrap().changes[0].entry, Some(unknown));
    }
}
