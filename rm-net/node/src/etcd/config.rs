//! The settings for connecting to etcd, and their validation.

use std::fmt;
use std::path::PathBuf;

use rm_process::FixedPath;

use super::password::Password;
use crate::address::mask_password;
use crate::error::etcd::{CLUSTER_BYTES_MAX, CoordinatorError, ENDPOINTS_MAX};

/// The endpoints, key prefix, TLS settings and credentials for connecting to etcd.
///
/// Requires the feature `etcd` of `rm-net`.
///
/// # Examples
///
/// ```
/// use rm_net::etcd::EtcdConfig;
///
/// let config = EtcdConfig::new("prod", "10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379")?;
/// assert_eq!(config.prefix(), "/rm/prod/");
/// # Ok::<(), rm_net::etcd::CoordinatorError>(())
/// ```
#[derive(Clone)]
pub struct EtcdConfig {
    pub(super) endpoints: Vec<String>,
    pub(super) prefix: String,
    #[cfg(feature = "rustls")]
    pub(super) tls: Option<EtcdTls>,
    pub(super) user: Option<(String, Password)>,
    pub(crate) wants_promises: bool,
}

/// The TLS settings for connections to etcd.
///
/// All files are in PEM format. They are read for each new connection, so renewed certificates take
/// effect without a restart.
///
/// Requires a TLS feature of `rm-net`.
#[cfg(feature = "rustls")]
#[derive(Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the caller")]
pub struct EtcdTls {
    /// The CA certificate that is used to verify etcd's certificate. It is required and has no
    /// default.
    pub ca: PathBuf,
    /// This node's certificate and private key, if etcd requires a client certificate.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The name to expect in etcd's certificate, if it differs from the endpoint's host name.
    pub server_name: Option<String>,
}

impl EtcdConfig {
    /// Creates the configuration for the cluster named `cluster`.
    ///
    /// `endpoints` is a comma-separated list of `host:port` pairs, each optionally prefixed with
    /// `http://` or `https://`.
    ///
    /// # Errors
    ///
    /// Fails if the cluster name or an endpoint is invalid, or if there are no endpoints or too
    /// many.
    pub fn new(cluster: &str, endpoints: &str) -> Result<Self, CoordinatorError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !(1..=CLUSTER_BYTES_MAX).contains(&cluster.len()) || !cluster.bytes().all(is_plain) {
            let cluster = cluster.into();
            return Err(CoordinatorError::BadCluster { cluster });
        }

        let endpoints: Vec<String> = mask_password(endpoints)
            .split(',')
            .map(str::trim)
            .filter(|endpoint| !endpoint.is_empty())
            .map(|endpoint| endpoint.strip_suffix('/').unwrap_or(endpoint))
            .map(str::to_owned)
            .collect();
        if !(1..=ENDPOINTS_MAX).contains(&endpoints.len()) {
            let count = endpoints.len();
            return Err(CoordinatorError::EndpointCount { count });
        }

        for endpoint in &endpoints {
            let bare = endpoint.strip_prefix("http://");
            let bare = bare.or_else(|| endpoint.strip_prefix("https://"));
            let bare = bare.unwrap_or(endpoint);
            let port = bare.rsplit_once(':').filter(|(host, _)| !host.is_empty());
            let has_port = port.is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            let is_uri = format!("http://{bare}").parse::<http::Uri>().is_ok();
            if !has_port || !is_uri || bare.contains(['/', '@']) {
                let endpoint = endpoint.clone();
                return Err(CoordinatorError::BadEndpoint { endpoint });
            }
        }

        Ok(Self {
            endpoints,
            prefix: format!("/rm/{cluster}/"),
            #[cfg(feature = "rustls")]
            tls: None,
            user: None,
            wants_promises: false,
        })
    }

    /// Returns the prefix of the cluster's keys. The default is `/rm/<cluster>/`.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the etcd endpoints as they were configured.
    #[must_use]
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Sets the prefix of the cluster's keys. A trailing slash is added if it is missing.
    ///
    /// # Errors
    ///
    /// Fails if the prefix is empty, consists only of slashes, or is longer than 255 bytes.
    pub fn with_prefix(mut self, prefix: &str) -> Result<Self, CoordinatorError> {
        let trimmed = prefix.trim_end_matches('/');
        if trimmed.is_empty() || prefix.len() > 255 {
            let prefix = prefix.into();
            return Err(CoordinatorError::BadPrefix { prefix });
        }
        self.prefix = format!("{trimmed}/");
        Ok(self)
    }

    /// Enables TLS.
    ///
    /// # Errors
    ///
    /// Fails if an endpoint starts with `http://`.
    #[cfg(feature = "rustls")]
    pub fn with_tls(mut self, tls: EtcdTls) -> Result<Self, CoordinatorError> {
        let mut plain = self.endpoints.iter().filter(|it| it.starts_with("http://"));
        if let Some(endpoint) = plain.next() {
            let endpoint = endpoint.clone();
            return Err(CoordinatorError::PlainEndpoint { endpoint });
        }
        self.tls = Some(tls);
        Ok(self)
    }

    /// Sets the user name and password for authenticating to etcd.
    #[must_use]
    pub fn with_user(mut self, name: &str, password: &str) -> Self {
        self.user = Some((name.into(), Password::new(password)));
        self
    }

    /// Reads the password from the first line of `file` for each login, so that it can be rotated.
    /// Call this method after [`with_user`](Self::with_user).
    ///
    /// If the file is unreadable or etcd rejects its password, the previous password is tried.
    #[must_use]
    pub fn with_password_file(mut self, file: impl Into<PathBuf>) -> Self {
        if let Some((_, password)) = &mut self.user {
            password.file = Some(FixedPath::new(file));
        }
        self
    }

    pub(super) const fn has_tls(&self) -> bool {
        #[cfg(feature = "rustls")]
        return self.tls.is_some();
        #[cfg(not(feature = "rustls"))]
        false
    }

    #[cfg(feature = "rustls")]
    pub(crate) const fn tls_files(&self) -> Option<&EtcdTls> {
        self.tls.as_ref()
    }

    /// Lets the cluster keep granting locks while etcd is unavailable, as long as all members reach
    /// each other.
    ///
    /// The setting takes effect when the cluster has at least two members and all of them have it.
    /// The node needs a data directory, and creates a new cluster only after
    /// [`confirm_stopped`](Self::confirm_stopped).
    #[must_use]
    pub const fn with_member_promises(mut self) -> Self {
        self.wants_promises = true;
        self
    }

    /// Returns the URL of an endpoint, including the scheme.
    ///
    /// # Errors
    ///
    /// Fails if the endpoint starts with `https://` and no CA certificate is configured.
    pub(super) fn url(&self, endpoint: &str) -> Result<String, CoordinatorError> {
        match self.has_tls() {
            false if endpoint.starts_with("https://") => Err(CoordinatorError::NoAuthority {
                endpoint: endpoint.into(),
            }),
            _ if endpoint.contains("://") => Ok(endpoint.into()),
            true => Ok(format!("https://{endpoint}")),
            false => Ok(format!("http://{endpoint}")),
        }
    }
}

impl fmt::Debug for EtcdConfig {
    /// Formats the configuration without the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("EtcdConfig");
        #[cfg(feature = "rustls")]
        fields.field("tls", &self.tls);
        fields
            .field("endpoints", &self.endpoints)
            .field("prefix", &self.prefix)
            .field("wants_promises", &self.wants_promises)
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_host_and_port() {
        for good in [
            "a:1",
            "http://a:1",
            "https://10.0.0.1:2379, b:2",
            "[::1]:2379",
        ] {
            assert!(EtcdConfig::new("c", good).is_ok(), "{good}");
        }
        for bad in [
            "",
            ",",
            "a",
            "a:x",
            ":1",
            "ftp://a:1",
            "a:1/path",
            "u:p@a:1",
        ] {
            assert!(EtcdConfig::new("c", bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn trailing_slash_is_ignored() {
        let config = EtcdConfig::new("c", "https://a:1/, b:2/").expect("good");
        assert_eq!(config.endpoints, ["https://a:1", "b:2"]);
    }

    #[test]
    fn a_cluster_cannot_leave_its_prefix() {
        for bad in ["", "a/b", "a b", &"x".repeat(65)] {
            assert!(EtcdConfig::new(bad, "a:1").is_err(), "{bad}");
        }
        let config = EtcdConfig::new("c", "a:1").expect("good");
        assert!(config.clone().with_prefix("//").is_err());
        let config = config.with_prefix("/teams/storage").expect("good");
        assert_eq!(config.prefix(), "/teams/storage/");
    }

    #[cfg(feature = "rustls")]
    #[test]
    fn tls_is_all_or_nothing() {
        let config = EtcdConfig::new("c", "https://a:1").expect("good");
        assert!(config.url("https://a:1").is_err(), "no CA is configured");
        let config = config.with_tls(EtcdTls::default()).expect("good");
        assert_eq!(config.url("a:1").expect("good"), "https://a:1");
        let plain = EtcdConfig::new("c", "http://a:1").expect("good");
        assert!(plain.with_tls(EtcdTls::default()).is_err());
    }

    #[test]
    fn a_password_is_not_shown() {
        let config = EtcdConfig::new("c", "a:1").expect("good");
        let shown = format!("{:?}", config.with_user("u", "secret"));
        assert!(shown.contains('u') && !shown.contains("secret"));
    }
}
