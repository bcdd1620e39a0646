//! The choice of the rustls provider, which implements the cryptography.
//!
//! The provider that the program has installed comes first, then `ring`, then `aws-lc-rs`.
//!
//! This crate never installs a provider, because that would change the program's own connections.
//! It also avoids `ClientConfig::builder`, which panics if rustls cannot choose a provider.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

use super::TlsError;

/// Returns the provider for a new configuration.
pub(crate) fn select() -> Result<Arc<CryptoProvider>, TlsError> {
    let provider = CryptoProvider::get_default().cloned();

    #[cfg(feature = "tls-ring")]
    let provider = provider.or_else(|| Some(rustls::crypto::ring::default_provider().into()));
    #[cfg(feature = "tls-aws-lc")]
    let provider = provider.or_else(|| Some(rustls::crypto::aws_lc_rs::default_provider().into()));

    provider.ok_or(TlsError::NoProvider)
}

/// Wraps a rustls configuration error, such as that of a provider without TLS 1.3.
pub(super) fn unusable(error: impl std::fmt::Display) -> TlsError {
    TlsError::UnusableProvider {
        why: error.to_string(),
    }
}
