//! The names of the [listed borrowers](super::borrowers), with which a restarted server tells the
//! operator which clients it waits for.
//!
//! The file has one name on each line. A name is found by its hash, which is the node's ID, so an
//! outdated or damaged line matches no borrower. The names are only shown, so errors are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use rm_core::id::{Incarnation, NodeId};

use crate::sys::durable::create_private;

const FILE: &str = "borrower-names";

/// The number of names of departed borrowers that are always tolerated.
const SURPLUS_MIN: usize = 1_024;

/// The names of borrowers, and the file that stores them.
#[derive(Debug)]
pub(super) struct BorrowerNames {
    path: PathBuf,
    names: BTreeMap<NodeId, String>,
    file: Option<File>,
    /// The number of names at which those of departed borrowers are removed.
    prune_at: usize,
}

impl BorrowerNames {
    /// Reads the names that the previous process has stored, and keeps those of `listed`.
    pub(super) fn open(dir: &Path, listed: &BTreeSet<Incarnation>) -> Self {
        let path = dir.join(FILE);
        let text = fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let with_id = |name: &str| (NodeId::of_name(name.as_bytes()), name.to_owned());

        let mut names = Self {
            path,
            names: text.lines().map(with_id).collect(),
            file: None,
            prune_at: 0,
        };
        names.prune(listed);
        names
    }

    pub(super) const fn all(&self) -> &BTreeMap<NodeId, String> {
        &self.names
    }

    /// Stores the name of a borrower. `listed` returns all borrowers, if they are known.
    pub(super) fn add(
        &mut self,
        name: &str,
        listed: impl FnOnce() -> Option<BTreeSet<Incarnation>>,
    ) {
        if self.names.len() >= self.prune_at {
            self.prune(&listed().unwrap_or_default());
        }

        let id = NodeId::of_name(name.as_bytes());
        if self.names.insert(id, name.into()).is_none() {
            self.append(&format!("{name}\n"));
        }
    }

    /// Keeps only the names of `listed`, and rewrites the file.
    fn prune(&mut self, listed: &BTreeSet<Incarnation>) {
        let nodes = BTreeSet::from_iter(listed.iter().map(|borrower| borrower.node));
        self.names.retain(|node, _| nodes.contains(node));
        self.prune_at = 2 * self.names.len() + SURPLUS_MIN;

        self.file = create_private(&self.path).ok();
        let lines = self.names.values().flat_map(|name| [name, "\n"]);
        self.append(&String::from_iter(lines));
    }

    fn append(&mut self, lines: &str) {
        if let Some(file) = &mut self.file {
            let _ = file.write_all(lines.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use rm_core::id::Boot;

    use super::*;

    #[test]
    fn listed_name_outlasts_the_names_of_departed_borrowers() {
        let dir = tempfile::tempdir().expect("a directory");
        let listed = BTreeSet::from([Incarnation {
            node: NodeId::of_name(b"web-1"),
            boot: Boot(1),
        }]);
        let mut names = BorrowerNames::open(dir.path(), &BTreeSet::new());
        names.add("web-1", || None);
        for number in 0..3 * SURPLUS_MIN {
            names.add(&format!("job/{number}"), || Some(listed.clone()));
        }

        let stored = fs::read_to_string(dir.path().join(FILE)).expect("written");
        assert!(stored.lines().count() < 2 * SURPLUS_MIN);
        let next = BorrowerNames::open(dir.path(), &listed);
        assert_eq!(Vec::from_iter(next.all().values()), ["web-1"]);
    }
}
