//! Compacts the history of the cluster's keys in etcd, keeping the last hour.
//!
//! Each member writes its record every second, and etcd keeps every revision until it is compacted.
//! Without compaction, etcd fills up after a few weeks and rejects writes.
//!
//! If all keys in etcd belong to the cluster, one member requests the compaction. If other
//! applications share the etcd, or the cluster's user lacks the root role, the etcd operator must
//! set `--auto-compaction-retention=1h`.

use std::time::Duration;

use rm_core::time::Time;

/// How long history is kept before it is compacted.
const RETENTION: Duration = Duration::from_secs(60 * 60);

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

    #[tokio::test]
    async fn history_is_compacted_only_if_all_keys_belong_to_the_cluster() {
        let Some(etcd) = Etcd::start() else { return };
        let config = EtcdConfig::new("c", &etcd.endpoint()).expect("an address");
        let connection = connect_once(&config, &etcd.endpoint(), RETENTION).await;
        let connection = connection.expect("etcd is running");
        let put = |key: &str, value: &str| drop(etcd.ctl(&["put", key, value]));
        for value in ["1", "2", "3"] {
            put("/rm/c/view", value);
        }
        let at = |revision: &str| {
            let old = format!("--rev={revision}");
            etcd.ctl(&["get", "/rm/c/view", "--print-value-only", &old])
        };
        assert_eq!(at("2").trim(), "1");
        put("/another/key", "x");
        assert!(!connection.compact(4).await.expect("counted"));
        assert_eq!(at("2").trim(), "1");
        drop(etcd.ctl(&["del", "/another/key"]));
        assert!(connection.compact(4).await.expect("compacted"));
        assert_eq!(at("4").trim(), "3");
        assert!(
            connection.compact(3).await.is_err(),
            "the revision was already compacted"
        );
    }
}
