//! The choice of the rustls provider, which implements the cryptography.
//!
//! | Features | Provider |
//! |---|---|
//! | `tls` | `ring`, even if the program has installed another provider |
//! | `tls-no-provider` | The installed provider |
//! | Both | The installed provider, or else `ring` |
//!
//! This crate never installs a provider, because that would change the program's own connections.
//! It also avoids `ClientConfig::builder`, which panics if rustls cannot choose a provider.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

use super::TlsError;

/// Returns the provider for a new configuration.
pub(super) fn select() -> Result<Arc<CryptoProvider>, TlsError> {
    let installed = CryptoProvider::get_default().filter(|_| cfg!(feature = "tls-no-provider"));
    let provider = installed.cloned();

    #[cfg(feature = "tls")]
    let provider = provider.or_else(|| Some(Arc::new(rustls::crypto::ring::default_provider())));

    provider.ok_or(TlsError::NoProvider)
}

/// Wraps a rustls configuration error, such as that of a provider without TLS 1.3.
pub(super) fn unusable(error: impl std::fmt::Display) -> TlsError {
    TlsError::UnusableProvider {
        why: error.to_string(),
    }
}
