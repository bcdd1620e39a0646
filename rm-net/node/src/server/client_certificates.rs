//! Tracks the clients whose certificates expire soon, in order to warn operators.
//!
//! A server sees a certificate only in a handshake, and a connection outlives the renewal of its
//! certificate. A client therefore makes one extra handshake after a renewal. Copies of one
//! certificate are renewed separately, so each host has its own entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use rm_core::access::Identity;
use rm_core::time::Time;
use rm_process::Unpoisoned as _;

use crate::context::operator_state::RENEW_WITHIN;
use crate::context::warning_kind::CLIENT_CERTIFICATE_EXPIRY;

/// How long a client without a session is still reported.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60 * 60);
/// Maximum number of clients to remember, and to name in warnings.
const REMEMBERED_MAX: usize = 1_024;
const NAMED_MAX: usize = 4;

/// An identity, and the host from which it connects.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CertifiedClient {
    pub(super) identity: Identity,
    pub(super) host: String,
}

#[derive(Debug, Default)]
pub(super) struct ClientCertificates(Mutex<BTreeMap<CertifiedClient, ExpiringCertificate>>);

#[derive(Debug)]
struct ExpiringCertificate {
    expires: SystemTime,
    /// The last time at which the client was known to be connected.
    seen: Time,
}

impl ClientCertificates {
    /// Records the certificate of a handshake. Returns a warning if the client is newly reported.
    pub(super) fn note(
        &self,
        now: Time,
        client: CertifiedClient,
        expires: SystemTime,
    ) -> Option<String> {
        let mut expiring = self.0.lock().unpoisoned();
        let was_known = expiring.remove(&client).is_some();
        if expires > SystemTime::now() + RENEW_WITHIN || expiring.len() >= REMEMBERED_MAX {
            return None;
        }

        let warning = (!was_known).then(|| describe(&client, expires));
        expiring.insert(client, ExpiringCertificate { expires, seen: now });
        warning
    }

    /// Returns warnings about the certificates that expire first. `connected` returns the clients
    /// that have a session.
    pub(super) fn warnings(
        &self,
        now: Time,
        connected: impl FnOnce() -> BTreeSet<CertifiedClient>,
    ) -> Vec<String> {
        if self.0.lock().unpoisoned().is_empty() {
            return Vec::new();
        }

        let connected = connected();
        let mut expiring = self.0.lock().unpoisoned();
        expiring.retain(|client, certificate| {
            if connected.contains(client) {
                certificate.seen = now;
            }
            now.since(certificate.seen) < FORGOTTEN_AFTER
        });

        let mut earliest: Vec<_> = expiring.iter().collect();
        earliest.sort_by_key(|(_, certificate)| certificate.expires);
        let named = earliest.into_iter().take(NAMED_MAX);
        let warnings = named.map(|(client, certificate)| describe(client, certificate.expires));
        warnings.collect()
    }
}

fn describe(client: &CertifiedClient, expires: SystemTime) -> String {
    let CertifiedClient { identity, host } = client;
    let left = expires.duration_since(SystemTime::now());
    let when = match left.map(|left| left.as_secs() / (24 * 60 * 60)) {
        Ok(days) => format!("expires in less than {} d", days + 1),
        Err(_) => "has expired".into(),
    };
    format!("{CLIENT_CERTIFICATE_EXPIRY}{identity} at {host} {when}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(host: &str) -> CertifiedClient {
        let identity = Identity::certified("billing").expect("a valid name");
        let host = host.into();
        CertifiedClient { identity, host }
    }

    fn expiring_at(hosts: &[&str]) -> ClientCertificates {
        let certificates = ClientCertificates::default();
        for host in hosts {
            certificates.note(Time::ZERO, client(host), SystemTime::now());
        }
        certificates
    }

    #[test]
    fn renewal_at_one_host_leaves_the_copy_at_another() {
        let certificates = expiring_at(&["a", "b"]);
        let renewed = SystemTime::now() + 2 * RENEW_WITHIN;
        certificates.note(Time::ZERO, client("a"), renewed);

        let warnings = certificates.warnings(Time::ZERO, BTreeSet::new);
        assert_eq!(
            warnings,
            ["the certificate of the client billing at b has expired"]
        );
    }

    #[test]
    fn only_a_disconnected_client_is_forgotten() {
        let (certificates, later) = (expiring_at(&["a", "b"]), Time::ZERO.after(FORGOTTEN_AFTER));
        let warnings = certificates.warnings(later, || [client("a")].into());
        assert_eq!(
            warnings,
            ["the certificate of the client billing at a has expired"]
        );
    }
}
