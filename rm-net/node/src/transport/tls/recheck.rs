//! Reverifies the peer certificate of an open connection, after a configuration reload or when the
//! certificate expires.

use std::sync::Arc;
use std::time::SystemTime;

use rm_core::access::Identity;
use rm_process::Unpoisoned as _;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};

use super::diagnosis::TlsSide;
use super::{Loaded, TlsConfig, TlsStream, files};

/// The result of the last verification.
#[derive(Debug)]
pub(super) struct AcceptedCertificate {
    by: Arc<Loaded>,
    /// The end of the certificate's validity, if the other side has a certificate.
    until: Option<SystemTime>,
}

impl TlsStream {
    /// Returns the identity in the other side's certificate.
    pub(in crate::transport) fn identity(&self) -> Option<Identity> {
        files::identity(self.tls().peer_certificates()?.first()?).ok()
    }

    /// Fails if the other side's certificate has expired, or if its CA is no longer in `config`.
    pub(in crate::transport) fn check_certificate(&self, config: &TlsConfig) -> Result<(), String> {
        let current = config.loaded();
        let mut accepted = self.accepted.lock().unpoisoned();
        if let Some(AcceptedCertificate { by, until }) = &*accepted
            && Arc::ptr_eq(by, &current)
            && until.is_none_or(|until| SystemTime::now() <= until)
        {
            return Ok(());
        }
        let chain = self.tls().peer_certificates().unwrap_or_default().to_vec();
        verify(&chain, self.side, &current)?;
        *accepted = Some(AcceptedCertificate {
            by: current,
            until: self.certificate().map(|(_, until)| until),
        });
        Ok(())
    }
}

/// Verifies the other side's certificate chain as a handshake would. The names are not checked
/// again, because they cannot have changed.
fn verify(chain: &[CertificateDer<'_>], side: TlsSide, loaded: &Loaded) -> Result<(), String> {
    let Some((leaf, issuers)) = chain.split_first() else {
        return Ok(());
    };
    let (provider, now) = (&loaded.provider, UnixTime::now());
    let verified = match (side, &loaded.roots) {
        (TlsSide::Client, [Some(roots), _]) => ParsedCertificate::try_from(leaf).and_then(|leaf| {
            let algorithms = provider.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&leaf, roots, issuers, now, algorithms)
        }),
        (TlsSide::Server, [_, Some(roots)]) => {
            let (roots, provider) = (Arc::new(roots.clone()), Arc::clone(provider));
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
            let verifier = verifier.map_err(|error| error.to_string())?;
            verifier.verify_client_cert(leaf, issuers, now).map(drop)
        }
        _ => Ok(()),
    };
    verified.map_err(|error| error.to_string())
}
