//! Health checks for etcd that report on its version, leader and alarms.

use std::time::{Duration, Instant};

use super::client::EtcdConnection;
use super::compaction::{QUOTA_DEFAULT, quota_percent};
use super::config::EtcdConfig;
use super::dialer::{connect_once, find_outlier};
use super::driver::EtcdCoordinator;
use super::generated::StatusResponse;
use crate::address::is_loopback;
use crate::error::etcd::CoordinatorError;

/// The earliest etcd version that the tests use. Some later releases can serve stale reads, which
/// cause only a refused write or a reconnection.
const FIXED: &str = "3.5.16";
/// The timeout for connecting to an endpoint and for each request to it.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A response that takes longer than this causes a warning, because a heartbeat is due every
/// second.
const SLOW: Duration = Duration::from_millis(250);

/// The health of one etcd endpoint, as reported by that endpoint.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EndpointHealth {
    /// The address of the endpoint.
    pub endpoint: String,
    /// The etcd version, such as `3.5.30`. Empty if etcd reports it only to the root user.
    pub version: String,
    /// The time that it took to read the cluster's keys.
    pub latency: Duration,
    /// Human-readable descriptions of problems that an operator should investigate.
    pub warnings: Vec<String>,
}

impl EtcdCoordinator {
    /// Queries the status of each endpoint in turn, and reads the cluster's keys from it. Does not
    /// modify anything.
    ///
    /// This function is cancel safe.
    pub async fn check(
        config: &EtcdConfig,
    ) -> Vec<(String, Result<EndpointHealth, CoordinatorError>)> {
        let (mut all, mut connections, mut places) = (Vec::new(), Vec::new(), Vec::new());
        for endpoint in config.endpoints() {
            let health = match connect_once(config, endpoint, TIMEOUT).await {
                Ok(connection) => {
                    connections.push(connection.clone());
                    places.push(all.len());
                    check_one(config, endpoint, &connection).await
                }
                Err(error) => Err(error),
            };
            all.push((endpoint.clone(), health));
        }
        if connections.len() > 1
            && let Some(index) = find_outlier(&connections).await
        {
            all[places[index]].1 = Err(connections[index].other_cluster());
        }
        all
    }
}

async fn check_one(
    config: &EtcdConfig,
    endpoint: &str,
    connection: &EtcdConnection,
) -> Result<EndpointHealth, CoordinatorError> {
    let status = match connection.status().await {
        // In some versions, only the root role may query the status. Locking needs access only to
        // the cluster's keys. The doctor recognizes this case by the empty version.
        Err(CoordinatorError::Permission { .. }) => None,
        status => Some(status?),
    };

    let began = Instant::now();
    connection.read().await?;
    let latency = began.elapsed();

    let mut warnings = status.as_ref().map_or_else(Vec::new, of_status);
    if latency > SLOW {
        warnings.push(format!(
            "reading the cluster's keys took {latency:?}: check whether etcd's disks are overloaded"
        ));
    }
    warnings.extend(connection_warning(config, endpoint));

    Ok(EndpointHealth {
        endpoint: endpoint.into(),
        version: status.map_or_else(String::new, |status| status.version),
        latency,
        warnings,
    })
}

/// Returns a warning if the connection is unencrypted and the endpoint is not a loopback address.
fn connection_warning(config: &EtcdConfig, endpoint: &str) -> Option<String> {
    let address = endpoint.strip_prefix("http://").unwrap_or(endpoint);
    let is_open = !config.has_tls() && !is_loopback(address);
    is_open.then(|| "the connection is not encrypted: use --etcd-ca".into())
}

/// Returns warnings about the status that an endpoint reported.
fn of_status(status: &StatusResponse) -> Vec<String> {
    let mut warnings = of_version(&status.version);
    if status.leader == 0 {
        warnings
            .push("etcd has no leader: a majority of its servers are down or unreachable".into());
    }
    let errors = status.errors.iter();
    warnings.extend(errors.map(|error| format!("etcd reports: {error}")));
    warnings.extend(quota_warning(status));
    warnings
}

/// Returns a warning if the database has filled 80% of its quota.
fn quota_warning(status: &StatusResponse) -> Option<String> {
    let percent = quota_percent(status, QUOTA_DEFAULT)?;
    let described = match status.db_size_quota {
        0 => "its quota, assuming the default of 2 GiB",
        _ => "its quota",
    };
    (percent >= 80).then(|| {
        format!(
            "etcd's database uses {percent} % of {described}, and at 100 % all servers lose \
             their membership: run the commands in docs/operations/troubleshooting.md#etcd-is-full"
        )
    })
}

/// Returns warnings about known bugs in an etcd version. Only the loss of writes in versions 3.5.0
/// to 3.5.2 affects the safety of locks.
fn of_version(text: &str) -> Vec<String> {
    let mut numbers = text.split(['.', '-']).map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor)), Some(Ok(patch))) =
        (numbers.next(), numbers.next(), numbers.next())
    else {
        return vec![format!("cannot parse the etcd version '{text}'")];
    };
    let version = (major, minor, patch);

    let mut warnings = Vec::new();
    if version < (3, 5, 0) {
        warnings.push(format!(
            "version {text} is no longer maintained: use {FIXED} or later"
        ));
    }

    // Each etcd release series received the fix for a given bug in a different patch version.
    let is_fixed = |ends: &[(u32, u32, u32)]| {
        let of_line = ends.iter().find(|end| (end.0, end.1) == (major, minor));
        match of_line {
            Some(end) => version >= *end,
            None => ends.last().is_some_and(|end| version > *end),
        }
    };
    if !is_fixed(&[(3, 4, 31), (3, 5, 13)]) {
        warnings.push(format!(
            "version {text} may revoke a lease that was renewed, so that a node loses its registration: use {FIXED} or later"
        ));
    }

    if ((3, 5, 0)..(3, 5, 3)).contains(&version) {
        warnings.push(format!(
            "version {text} may lose writes when it is killed, which breaks all safety \
             guarantees: use {FIXED} or later"
        ));
    }

    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_with_known_bugs_cause_warnings() {
        for (version, count) in [
            ("3.3.27", 2),
            ("3.4.23", 2),
            ("3.4.31", 1),
            ("3.5.1", 2),
            ("3.5.12", 1),
            (FIXED, 0),
            ("3.6.0", 0),
            ("3.7.0-rc.1", 0),
            ("x", 1),
        ] {
            assert_eq!(of_version(version).len(), count, "{version}");
        }
    }

    #[test]
    fn unencrypted_remote_endpoint_causes_a_warning() {
        let warnings = |endpoint| {
            let config = EtcdConfig::new("c", endpoint).expect("good");
            connection_warning(&config, endpoint)
        };
        for here in ["127.0.0.1:2379", "http://[::1]:2379", "localhost:2379"] {
            assert_eq!(warnings(here), None);
        }
        assert!(warnings("http://10.0.0.1:2379").is_some_and(|it| it.contains("--etcd-ca")));
    }

    #[test]
    fn operations_guide_recommends_the_fixed_versions() {
        let guide = include_str!("../../../../docs/operations/cluster.md");
        assert!(guide.contains(&format!("{FIXED} or a later")));
    }

    #[test]
    fn nearly_full_database_causes_a_warning() {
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
        assert!(with(1_800 << 20, 0)[0].contains("87 % of its quota, assuming the default"));
        assert!(with(1_800 << 20, 2 << 30)[0].contains("87 % of its quota, and"));
        assert!(with(1_800 << 20, -1).is_empty());
        assert!(with(1_800 << 20, 8 << 30).is_empty());
    }
}
