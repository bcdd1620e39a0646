//! The expiry of this server's certificates, by file: those by which it is known and knows others, and those for etcd.

use std::time::{Duration, SystemTime};

#[cfg(feature = "tls")]
use rm_node::internal::TlsConfigExt as _;
#[cfg(feature = "tls")]
use rm_node::transport::{CertificateRole, TlsConfig};

/// The files of certificates that are looked at.
#[derive(Clone, Debug, Default)]
pub(crate) struct Certificates {
    /// Those that are kept fresh by who uses them.
    #[cfg(feature = "tls")]
    used: Option<TlsConfig>,
    /// Those that are read at each connection: here they are read when they have changed.
    #[cfg(feature = "tls")]
    read: Option<TlsConfig>,
}

/// The time at which the first certificate of a file expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Expiry {
    /// `own`, `authority` of servers, or `client_authority`.
    pub(super) role: &'static str,
    pub(super) file: String,
    /// Since 1970.
    pub(super) at: Duration,
}

#[cfg(feature = "tls")]
impl Certificates {
    pub(crate) const fn new(used: Option<TlsConfig>, read: Option<TlsConfig>) -> Self {
        Self { used, read }
    }

    /// Each file, with the certificate in it that expires first. It may read from the disk.
    pub(super) fn expiries(&self) -> Vec<Expiry> {
        if let Some(read) = &self.read {
            read.look();
        }
        let mut found: Vec<Expiry> = Vec::new();
        let configs = self.used.iter().chain(&self.read);
        for view in configs.flat_map(TlsConfig::certificates) {
            let one = Expiry {
                role: match view.role {
                    CertificateRole::Own => "own",
                    CertificateRole::Authority => "authority",
                    CertificateRole::ClientAuthority => "client_authority",
                    _ => "other",
                },
                file: view.file.display().to_string(),
                at: since_1970(view.not_after),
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

#[cfg(not(feature = "tls"))]
impl Certificates {
    #[expect(clippy::unused_self, reason = "with TLS there are some")]
    pub(super) const fn expiries(&self) -> Vec<Expiry> {
        Vec::new()
    }
}

#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "there are none"))]
fn since_1970(moment: SystemTime) -> Duration {
    let since = moment.duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default()
}
