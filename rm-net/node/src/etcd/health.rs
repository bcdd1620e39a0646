//! The health of etcd, for people: versions, leaders, alarms.

use std::time::{Duration, Instant};

use super::client::EtcdConnection;
use super::config::EtcdConfig;
use super::driver::EtcdCoordinator;
use super::generated::StatusResponse;
use crate::address::is_loopback;
use crate::error::etcd::CoordinatorError;

/// The versions without any fault that is known.
const MENDED: &str = "3.5.28, 3.6.9";
/// How long one endpoint may take.
const PATIENCE: Duration = Duration::from_secs(3);
/// Bytes that its database may have where nobody said otherwise. Versions before 3.6 do not tell.
const QUOTA_DEFAULT: i64 = 2 << 30;
/// An answer that takes longer is worth a word: a heartbeat is due every second.
const SLOW: Duration = Duration::from_millis(250);

/// The health of one endpoint, as it tells it itself.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EndpointHealth {
    /// The address of the endpoint.
    pub endpoint: String,
    /// Its version, such as `3.5.30`; empty where it is told to root alone.
    pub version: String,
    /// The time that it took to read the cluster's keys.
    pub latency: Duration,
    /// The things that somebody should look at, in sentences.
    pub warnings: Vec<String>,
}

impl EtcdCoordinator {
    /// Asks each endpoint how it is, one after the other, and reads the cluster's keys from it. It changes nothing.
    ///
    /// It can be dropped at any time.
    pub async fn check(
        config: &EtcdConfig,
    ) -> Vec<(String, Result<EndpointHealth, CoordinatorError>)> {
        let mut all = Vec::new();
        for endpoint in config.endpoints() {
            all.push((endpoint.clone(), check_one(config, endpoint).await));
        }
        all
    }
}

async fn check_one(
    config: &EtcdConfig,
    endpoint: &str,
) -> Result<EndpointHealth, CoordinatorError> {
    let connection = EtcdConnection::open(config, endpoint, PATIENCE).await?;
    let status = match connection.status().await {
        // Since 3.6 only root is told. Locks need no more than the cluster's keys.
        Err(CoordinatorError::Permission { .. }) => None,
        status => Some(status?),
    };
    let began = Instant::now();
    connection.read().await?;
    let latency = began.elapsed();
    let mut warnings = status.as_ref().map_or_else(Vec::new, of_status);
    if latency > SLOW {
        warnings.push(format!(
            "it took {latency:?} to read the cluster's keys: are its disks busy?"
        ));
    }
    warnings.extend(of_way(config, endpoint));
    Ok(EndpointHealth {
        endpoint: endpoint.into(),
        version: status.map_or_else(String::new, |status| status.version),
        latency,
        warnings,
    })
}

/// Returns what is to be said against the way to an endpoint: within this machine, nothing.
fn of_way(config: &EtcdConfig, endpoint: &str) -> Option<String> {
    let address = endpoint.strip_prefix("http://").unwrap_or(endpoint);
    let is_open = config.tls.is_none() && !is_loopback(address);
    is_open.then(|| "the connection is not encrypted: use --etcd-ca".into())
}

/// Returns what an endpoint's own words tell against it.
fn of_status(status: &StatusResponse) -> Vec<String> {
    let mut warnings = of_version(&status.version);
    if status.leader == 0 {
        warnings.push("it has no leader: most of its servers are down or cut off".into());
    }
    let errors = status.errors.iter();
    warnings.extend(errors.map(|error| format!("it says: {error}")));
    let quota = match status.db_size_quota {
        0 => QUOTA_DEFAULT,
        quota => quota,
    };
    if status.db_size / 8 >= quota / 10 {
        let percent = 100 * status.db_size / quota;
        warnings.push(format!(
            "its database has {percent} % of its quota, and at 100 % nobody stays a member: start it with \
             --auto-compaction-retention=1h, and run 'etcdctl compact' and 'etcdctl defrag' now"
        ));
    }
    warnings
}

/// Returns what is known against a version. None of it touches the safety of locks.
fn of_version(text: &str) -> Vec<String> {
    let mut numbers = text.split(['.', '-']).map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor)), Some(Ok(patch))) =
        (numbers.next(), numbers.next(), numbers.next())
    else {
        return vec![format!("its version '{text}' cannot be read")];
    };
    let version = (major, minor, patch);
    let mut warnings = Vec::new();
    if version < (3, 5, 0) {
        warnings.push(format!(
            "version {text} is mended no more: use {MENDED} or later"
        ));
    }
    // A fault ends in each line of versions with another one.
    let is_mended = |ends: &[(u32, u32, u32)]| {
        let of_line = ends.iter().find(|end| (end.0, end.1) == (major, minor));
        match of_line {
            Some(end) => version >= *end,
            None => ends.last().is_some_and(|end| version > *end),
        }
    };
    if !is_mended(&[(3, 4, 31), (3, 5, 13)]) {
        warnings.push(format!(
            "version {text} may revoke a lease that was renewed, so that a node loses its registration: use {MENDED} or later"
        ));
    }
    if !is_mended(&[(3, 4, 38), (3, 5, 23), (3, 6, 5)]) {
        warnings.push(format!(
            "version {text} may confirm the renewal of a lease that it revoked: use {MENDED} or later"
        ));
    }
    if ((3, 5, 0)..(3, 5, 3)).contains(&version) {
        warnings.push(format!(
            "version {text} may lose writes when it is killed, and then nothing is safe: use {MENDED} or later"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_with_known_faults_are_named() {
        for (version, count) in [
            ("3.3.27", 3),
            ("3.4.23", 3),
            ("3.4.31", 2),
            ("3.4.38", 1),
            ("3.5.1", 3),
            ("3.5.13", 1),
            ("3.5.23", 0),
            ("3.6.0", 1),
            ("3.6.5", 0),
            ("3.7.0-rc.1", 0),
            ("x", 1),
        ] {
            assert_eq!(of_version(version).len(), count, "{version}");
        }
    }

    #[test]
    fn plain_text_is_warned_of_where_it_leaves_the_machine() {
        let warnings = |endpoint| {
            let config = EtcdConfig::new("c", endpoint).expect("good");
            of_way(&config, endpoint)
        };
        for here in ["127.0.0.1:2379", "http://[::1]:2379", "localhost:2379"] {
            assert_eq!(warnings(here), None);
        }
        assert!(warnings("http://10.0.0.1:2379").is_some_and(|it| it.contains("--etcd-ca")));
    }

    #[test]
    fn the_guide_asks_for_the_versions_that_are_mended() {
        let guide = include_str!("../../../../docs/OPERATIONS.md");
        let wanted = format!("{} and later", MENDED.replace(", ", " or "));
        assert!(
            guide.contains(&wanted),
            "docs/OPERATIONS.md lacks: {wanted}"
        );
    }

    #[test]
    fn a_database_that_fills_up_is_told_before_it_is_full() {
        let with = |db_size, db_size_quota| {
            let status = StatusResponse {
                version: "3.6.9".into(),
                leader: 1,
                db_size,
                db_size_quota,
                ..StatusResponse::default()
            };
            of_status(&status)
        };
        assert!(with(1 << 30, 0).is_empty());
        assert!(with(1_800 << 20, 0)[0].contains("87 % of its quota"));
        assert!(with(1_800 << 20, 8 << 30).is_empty());
    }
}
