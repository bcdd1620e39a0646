//! Tells etcd clusters apart.
//!
//! The cluster ID is not enough, because etcd derives it from its flags, and all servers with the
//! default flags share one ID. Reads are linearizable, so a later read of the same cluster also
//! never has a lower revision.

/// A point in the history of an etcd cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EtcdPosition {
    pub(super) cluster_id: u64,
    pub(super) revision: u64,
    /// Whether the lock service has any keys.
    pub(super) has_keys: bool,
}

impl EtcdPosition {
    /// Returns `true` if this position can follow `earlier` in the same history.
    pub(super) const fn continues(self, earlier: Self) -> bool {
        self.cluster_id == earlier.cluster_id
            && self.revision >= earlier.revision
            && (self.has_keys || !earlier.has_keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_keeps_its_id_its_revisions_and_its_keys() {
        let at = |cluster_id, revision, has_keys| EtcdPosition {
            cluster_id,
            revision,
            has_keys,
        };
        assert!(at(1, 5, true).continues(at(1, 5, false)));
        for other in [at(2, 9, true), at(1, 4, true), at(1, 9, false)] {
            assert!(!other.continues(at(1, 5, true)), "{other:?}");
        }
    }
}
