//! `rmctl tree`: shows which nodes (debtors) borrow from which servers and relays (creditors).
//!
//! Each node has one branch, with totals over all selected locks. Use `show` for a single lock. A
//! server queries its debtors, and relays query theirs, so the output covers the full depth of the
//! tree.
//!
//! The JSON output is one [`BranchLine`] per node, with parents before their children. Its format
//! is stable.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStringExt as _;

use rm_core::id::Boot;
use rm_core::inspect::{Entry, EntryKind, ResourceView, Summary};
use rm_node::internal::relays;
use schemars::JsonSchema;
use serde::Serialize;

use super::ls::conclude;
use crate::args::TreeArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output, escape_text};
use crate::remote::pages::Pages;
use crate::remote::servers::{Scope, Servers};
use crate::report::incarnation;
use crate::report::why::survey::omission;

/// One line of `tree` output.
#[derive(JsonSchema, Serialize)]
pub(crate) struct BranchLine<'a> {
    /// The node name.
    node: &'a str,
    /// The ID of the node's process, which tells apart nodes with the same name. Null if unknown.
    incarnation: Option<String>,
    /// The node's ancestors, from the server down to its parent. Empty for the server itself.
    above: Vec<&'a str>,
    #[serde(flatten)]
    sums: Sums,
    /// Reasons why the tree may lack locks or nodes.
    doubts: &'a [String],
}

/// One node's totals over all selected locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, JsonSchema, Serialize)]
struct Sums {
    /// The number of locks for which the node has credit, whether held or cached. For a server, the
    /// number of locks that it lends.
    lent: u64,
    /// The number of guards that the node holds.
    held: u64,
    /// The number of the node's waiting requests.
    waiting: u64,
    /// The number of locks for which the node did not respond to the query.
    silent: u64,
    /// For a server, the number of idle caches below it that the other lines do not count.
    omitted_caches: u64,
}

/// Totals keyed by the path from the server to the node, so that parents sort before their
/// children.
type Branches = BTreeMap<Vec<TreeNode>, Sums>;

/// A node's name and, if it is known, its incarnation.
type TreeNode = (String, Option<Boot>);

pub(crate) async fn run(
    endpoints: &[String],
    args: TreeArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let prefix = args.prefix.unwrap_or_default().into_vec();
    let mut servers = Servers::open(endpoints, output).await?;
    let doubts = servers.doubts(Scope::Any).await?;
    let (found, more) = find(&mut servers, &prefix, args.limit as usize).await?;

    let mut branches = Branches::new();
    let mut crowded = Vec::new();
    for (server, summary) in found {
        branches.entry(vec![(server.clone(), None)]).or_default();
        if let Some(view) = servers.show(summary.type_id, &summary.key).await? {
            add(&mut branches, &server, &view);
            if view.omitted > 0 || view.omitted_caches > 0 {
                crowded.push(view.key);
            }
        }
    }

    // Every JSON line repeats the doubts, so one doubt covers all crowded locks.
    let mut doubts = servers.doubts_since(doubts, Scope::Any).await;
    if let [first, others @ ..] = &crowded[..] {
        doubts.push(omission(first, others.len()));
    }

    let unmatched = branches.is_empty().then_some(&prefix[..]);
    let doubts = conclude(&mut servers, unmatched, doubts, output).await?;
    servers.close().await;

    if more {
        let text = format!(
            "only the first {} locks were included; raise --limit, or select others with PREFIX",
            args.limit
        );
        output.notice(&text);
    }
    print(&identify(branches), &doubts, output)?;
    Ok(Exit::OK)
}

/// Returns up to `limit` matching locks, each with its server's name, and whether more locks match.
async fn find(
    servers: &mut Servers,
    prefix: &[u8],
    limit: usize,
) -> Result<(Vec<(String, Summary)>, bool), Failure> {
    let mut found = Vec::new();
    for server in servers.each() {
        let mut pages = Pages::new(prefix.to_vec());
        while let Some(page) = pages.next(&mut server.asked).await? {
            found.extend(std::iter::repeat(server.name.clone()).zip(page));
            if found.len() > limit {
                found.truncate(limit);
                return Ok((found, true));
            }
        }
    }
    Ok((found, false))
}

fn add(branches: &mut Branches, server: &str, view: &ResourceView) {
    let root = branches.entry(vec![(server.into(), None)]).or_default();
    root.lent += 1;
    root.omitted_caches += u64::from(view.omitted_caches);

    for entry in &view.entries {
        let sums = branches.entry(way(server, entry, view)).or_default();
        match entry.kind {
            EntryKind::Caches => sums.lent += 1,
            EntryKind::Holds => sums.held += u64::from(entry.guards.max(1)),
            EntryKind::Silent => sums.silent += 1,
            EntryKind::Waits => sums.waiting += 1,
        }
    }
}

/// Returns the path from the server to the entry's node.
fn way(server: &str, entry: &Entry, view: &ResourceView) -> Vec<TreeNode> {
    let mut way = vec![(server.to_owned(), None)];
    for (depth, (name, boot)) in relays(&entry.via).enumerate() {
        // A relay of a waiting request may have no loan, and so no entry of its own.
        let is_relay = |other: &&Entry| {
            let above = relays(&other.via);
            other.kind == EntryKind::Caches
                && other.node == name
                && above.eq(relays(&entry.via).take(depth))
        };
        let has_loan = entry.kind != EntryKind::Waits;
        let own = || view.entries.iter().find(is_relay).filter(|_| has_loan);
        way.push((name.to_owned(), boot.or_else(|| own()?.boot())));
    }
    if entry.node != server || way.len() > 1 {
        way.push((entry.node.clone(), entry.boot()));
    }
    way
}

/// Merges each node whose incarnation is unknown with the node of that name, if there is only one.
/// A waiting request gives only the names of its relays.
fn identify(mut branches: Branches) -> Branches {
    for depth in 1..branches.keys().map(Vec::len).max().unwrap_or(0) {
        let mut known: BTreeMap<_, BTreeSet<Boot>> = BTreeMap::new();
        for way in branches.keys() {
            if let Some((name, Some(boot))) = way.get(depth) {
                let place = (way[..depth].to_vec(), name.clone());
                known.entry(place).or_default().insert(*boot);
            }
        }
        for (mut way, sums) in std::mem::take(&mut branches) {
            if let Some((name, None)) = way.get(depth) {
                let boots = known.get(&(way[..depth].to_vec(), name.clone()));
                let only = boots.filter(|boots| boots.len() == 1);
                way[depth].1 = only.and_then(BTreeSet::first).copied();
                // List the relay even if it is ambiguous, so that its debtors have a parent.
                branches.entry(way[..=depth].to_vec()).or_default();
            }
            let total = branches.entry(way).or_default();
            total.lent += sums.lent;
            total.held += sums.held;
            total.waiting += sums.waiting;
            total.silent += sums.silent;
            total.omitted_caches += sums.omitted_caches;
        }
    }
    branches
}

fn print(branches: &Branches, doubts: &[String], output: Output) -> Result<(), Failure> {
    if output.is_json() {
        for (way, &sums) in branches {
            let ((node, boot), above) = way.split_last().expect("a path starts with the server");
            output::line(&output::json(&BranchLine {
                node,
                incarnation: incarnation(*boot),
                above: above.iter().map(|(name, _)| name.as_str()).collect(),
                sums,
                doubts,
            }))?;
        }
    } else if !branches.is_empty() {
        output::line(&describe(branches))?;
    }
    Ok(())
}

fn describe(branches: &Branches) -> String {
    let ways: Vec<&Vec<TreeNode>> = branches.keys().collect();
    let rows = branches.iter().enumerate().map(|(index, (way, sums))| {
        let remark = match (sums.silent, sums.omitted_caches) {
            (0, 0) => String::new(),
            (0, caches) => output::plural(caches, "more idle cache", "more idle caches"),
            _ => "does not answer".into(),
        };
        vec![
            branch(&ways, index) + &escape_text(way.last().map_or("", |(name, _)| name.as_str())),
            sums.lent.to_string(),
            sums.held.to_string(),
            sums.waiting.to_string(),
            remark,
        ]
    });
    let table = output::table_with_header(&["NODE", "LENT", "HELD", "WAITING", ""], rows);
    output::join(table.lines().map(str::trim_end), "\n")
}

/// Returns the tree-drawing prefix that connects a node to its ancestors.
fn branch(ways: &[&Vec<TreeNode>], index: usize) -> String {
    let way = ways[index];
    let mut text = String::new();
    for depth in 2..=way.len() {
        // Check whether a later sibling exists at this depth.
        let follows = ways[index + 1..]
            .iter()
            .take_while(|other| other.len() >= depth && other[..depth - 1] == way[..depth - 1])
            .any(|other| other[depth - 1] != way[depth - 1]);
        text.push_str(match (depth == way.len(), follows) {
            (true, true) => "├─ ",
            (true, false) => "└─ ",
            (false, true) => "│  ",
            (false, false) => "   ",
        });
    }
    text
}

#[cfg(test)]
mod tests {
    use rm_core::id::{NodeId, ResourceKey, TypeId};

    use super::*;

    fn entry(kind: EntryKind, node: &str, via: &str) -> Entry {
        Entry {
            via: via.into(),
            ..Entry::new(kind, node.into(), NodeId(0), "write".into())
        }
    }

    #[test]
    fn each_node_is_listed_under_its_creditor() {
        let view = ResourceView {
            type_id: TypeId(1),
            type_name: "rw-lock".into(),
            key: ResourceKey::new(b"x").expect("valid name"),
            entries: vec![
                entry(EntryKind::Caches, "rack", ""),
                entry(EntryKind::Caches, "app-1", "rack"),
                entry(EntryKind::Holds, "app-1", "rack"),
                entry(EntryKind::Waits, "app-2", "rack"),
                entry(EntryKind::Silent, "web", ""),
            ],
            omitted: 0,
            omitted_caches: 0,
            fence: 1,
        };
        let mut branches = Branches::new();
        add(&mut branches, "n1", &view);
        let text = describe(&branches);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "NODE         LENT  HELD  WAITING");
        assert_eq!(lines[1], "n1           1     0     0");
        assert_eq!(lines[2], "├─ rack      1     0     0");
        assert_eq!(lines[3], "│  ├─ app-1  1     1     0");
        assert_eq!(lines[4], "│  └─ app-2  0     0     1");
        assert_eq!(
            lines[5],
            "└─ web       0     0     0        does not answer"
        );
    }
}
