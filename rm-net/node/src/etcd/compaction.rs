//! The history of a cluster's keys at etcd, which is forgotten after an hour.
//!
//! Each member writes its record every second, and etcd keeps each version until it is told to forget it: without that it is full
//! after some weeks, and takes no more writes. One member tells it, where all keys are the cluster's. Where others use the same
//! etcd, or the user of the cluster may not look at their keys, its operator has to: `--auto-compaction-retention=1h`.

use std::time::Duration;

use rm_core::time::Time;

/// What is forgotten is at least so old.
const RETENTION: Duration = Duration::from_secs(60 * 60);

/// The times at which history is forgotten.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Compaction {
    /// The revision of some time ago.
    noted: Option<(Time, u64)>,
}

impl Compaction {
    /// Takes note of the present revision. Returns the one before which all is to be forgotten, if it is time for that.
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
    fn what_was_written_in_the_last_hour_is_kept() {
        let at = |minutes: u64| Time::ZERO.after(Duration::from_secs(60 * minutes));
        let mut compaction = Compaction::default();
        let due = [(1, 10), (30, 20), (61, 30), (90, 40), (121, 50)]
            .map(|(minutes, revision)| compaction.due(at(minutes), revision));
        assert_eq!(due, [None, None, Some(10), None, Some(30)]);
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests_with_etcd {
    use super::super::client::EtcdConnection;
    use super::super::config::EtcdConfig;
    use super::*;
    use crate::testing::Etcd;

    #[tokio::test]
    async fn history_is_forgotten_where_all_keys_are_the_clusters() {
        let Some(etcd) = Etcd::start() else { return };
        let config = EtcdConfig::new("c", &etcd.endpoint()).expect("an address");
        let connection = EtcdConnection::open(&config, &etcd.endpoint(), RETENTION).await;
        let connection = connection.expect("it is there");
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
        assert!(connection.compact(3).await.is_err(), "it was forgotten");
    }
}
