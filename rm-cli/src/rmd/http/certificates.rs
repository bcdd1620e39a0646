//! Expiry times of the certificate files that this server uses for its own connections and for
//! etcd.

use std::time::Duration;

#[cfg(feature = "rustls")]
use rm_node::internal::TlsConfigExt as _;
#[cfg(feature = "rustls")]
use rm_node::transport::{CertificateRole, TlsConfig};

/// The certificate files to monitor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Certificates {
    /// The server's own TLS files, which the transport keeps up to date.
    #[cfg(feature = "rustls")]
    used: Option<TlsConfig>,
    /// The TLS files for etcd. The etcd client reads them for each connection, so this copy is
    /// reloaded here when they change.
    #[cfg(feature = "rustls")]
    read: Option<TlsConfig>,
}

/// The earliest expiry time of the certificates in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Expiry {
    /// `own`, `authority` (the CA for servers) or `client_authority`.
    pub(super) role: &'static str,
    pub(super) file: String,
    /// The expiry time, relative to the Unix epoch.
    pub(super) at: Duration,
}

#[cfg(feature = "rustls")]
impl Certificates {
    pub(crate) const fn new(used: Option<TlsConfig>, read: Option<TlsConfig>) -> Self {
        Self { used, read }
    }

    /// Returns the earliest expiry time in each file. This may read from disk.
    pub(super) fn expiries(&self) -> Vec<Expiry> {
        if let Some(read) = &self.read {
            read.look();
        }
        let mut found: Vec<Expiry> = Vec::new();
        let configs = self.used.iter().chain(&self.read);
        for view in configs.flat_map(TlsConfig::certificates) {
            let since_1970 = view.not_after.duration_since(std::time::UNIX_EPOCH);
            let one = Expiry {
                role: match view.role {
                    CertificateRole::Own => "own",
                    CertificateRole::Authority => "authority",
                    CertificateRole::ClientAuthority => "client_authority",
                    _ => "other",
                },
                file: view.file.display().to_string(),
                at: since_1970.unwrap_or_default(),
            };
            let is_same = |other: &&mut Expiry| (other.role, &other.file) == (one.role, &one.file);
            match found.iter_mut().find(is_same) {
                Some(other) => other.at = other.at.min(one.at),
                None => found.push(one),
            }
        }
        found
    }
}

#[cfg(not(feature = "rustls"))]
impl Certificates {
    #[expect(
        clippy::unused_self,
        reason = "matches the signature of the TLS version"
    )]
    pub(super) const fn expiries(&self) -> Vec<Expiry> {
        Vec::new()
    }
}
