//! Compacts the history of the cluster's keys in etcd, keeping the last hour.
//!
//! Each member writes its record every second, and etcd keeps every revision until it is compacted.
//! Without compaction, etcd fills up after a few weeks and rejects writes.
//!
//! One member requests the compaction. A compaction affects all keys, and other applications may
//! need their history. A shared etcd is therefore compacted only once it is half full, because a full
//! etcd rejects the writes of all its users. With authentication, a compaction needs the root role.

use std::time::Duration;

use rm_core::time::Time;

use super::client::EtcdConnection;
use super::generated::StatusResponse;
use crate::error::etcd::CoordinatorError;

/// How long history is kept before it is compacted.
const RETENTION: Duration = Duration::from_secs(60 * 60);

/// etcd's default database quota in bytes. Versions before 3.6 do not report their quota.
pub(super) const QUOTA_DEFAULT: i64 = 2 << 30;
/// The percentage of its quota from which a shared etcd is compacted.
const SHARED_PERCENT_MIN: i64 = 50;

/// The outcome of a compaction that was due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compacted {
    /// All keys belong to the cluster, and their history is compacted.
    OwnHistory,
    /// The history of other applications is compacted too.
    SharedHistory { quota_percent: i64 },
    /// etcd is shared, and has enough space.
    Nothing,
}

/// Compacts etcd's history up to `revision`, unless etcd is shared and less than half full.
pub(super) async fn compact(
    connection: &EtcdConnection,
    revision: u64,
    assumed_quota: i64,
) -> Result<Compacted, CoordinatorError> {
    let compacted = if connection.is_sole_user().await? {
        Compacted::OwnHistory
    } else {
        match quota_percent(&connection.status().await?, assumed_quota) {
            Some(quota_percent @ SHARED_PERCENT_MIN..) => {
                Compacted::SharedHistory { quota_percent }
            }
            Some(_) | None => return Ok(Compacted::Nothing),
        }
    };

    connection.compact(revision).await?;
    Ok(compacted)
}

/// Returns the percentage of its quota that the database fills, or `None` if etcd has no quota. If
/// etcd does not report its quota, that quota is `assumed`.
pub(super) fn quota_percent(status: &StatusResponse, assumed: i64) -> Option<i64> {
    let quota = match status.db_size_quota {
        ..0 => return None,
        0 => assumed,
        quota => quota,
    };
    Some(status.db_size.saturating_mul(100) / quota)
}

/// The compaction schedule.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Compaction {
    /// An earlier revision and the time at which it was current.
    noted: Option<(Time, u64)>,
}

impl Compaction {
    /// Returns the revision up to which to compact, if a compaction is due. `revision` is the
    /// current revision, which becomes the target of the following compaction.
    pub(super) fn due(&mut self, now: Time, revision: u64) -> Option<u64> {
        match self.noted {
            Some((since, _)) if now.since(since) < RETENTION => None,
            noted => {
                self.noted = Some((now, revision));
                noted.map(|(_, old)| old)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_of_the_last_hour_is_kept() {
        let at = |minutes: u64| Time::ZERO.after(Duration::from_secs(60 * minutes));
        let mut compaction = Compaction::default();
        let due = [(1, 10), (30, 20), (61, 30), (90, 40), (121, 50)]
            .map(|(minutes, revision)| compaction.due(at(minutes), revision));
        assert_eq!(due, [None, None, Some(10), None, Some(30)]);
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests_with_etcd {
    use super::super::config::EtcdConfig;
    use super::super::dialer::connect_once;
    use super::*;
    use crate::testing::Etcd;

    const QUOTA: i64 = 2 << 20;

    /// Starts an etcd with a small quota, in which the cluster has written revisions 2 to 4.
    async fn with_history() -> Option<(Etcd, EtcdConnection)> {
        let quota = format!("--quota-backend-bytes={QUOTA}");
        let etcd = Etcd::start_with("http", &[quota.into()])?;
        for value in ["1", "2", "3"] {
            drop(etcd.ctl(&["put", "/rm/c/view", value]));
        }

        let config = EtcdConfig::new("c", &etcd.endpoint()).expect("an address");
        let connection = connect_once(&config, &etcd.endpoint(), RETENTION).await;
        Some((etcd, connection.expect("etcd is running")))
    }

    /// Returns `true` if etcd refuses to compact `revision`, which is then already compacted.
    async fn is_compacted(connection: &EtcdConnection, revision: u64) -> bool {
        connection.compact(revision).await.is_err()
    }

    #[tokio::test]
    async fn own_history_is_compacted() {
        let Some((_etcd, connection)) = with_history().await else {
            return;
        };
        let compacted = compact(&connection, 4, QUOTA).await.expect("compacted");
        assert_eq!(compacted, Compacted::OwnHistory);
        assert!(is_compacted(&connection, 3).await);
    }

    #[tokio::test]
    async fn shared_history_is_compacted_only_above_half_of_the_quota() {
        let Some((etcd, connection)) = with_history().await else {
            return;
        };
        drop(etcd.ctl(&["put", "/another/key", "x"]));
        let compacted = compact(&connection, 4, QUOTA).await.expect("counted");
        assert_eq!(compacted, Compacted::Nothing);
        assert!(!is_compacted(&connection, 2).await);

        let value = "x".repeat(100 << 10);
        while connection.status().await.expect("a status").db_size < QUOTA / 2 {
            drop(etcd.ctl_with_input(&["put", "/another/key"], &value));
        }
        let compacted = compact(&connection, 4, QUOTA).await.expect("compacted");
        assert!(matches!(compacted, Compacted::SharedHistory { .. }));
        assert!(is_compacted(&connection, 3).await);
    }
}
