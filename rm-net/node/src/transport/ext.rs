//! The methods of a transport that `rm-cli` needs beyond the public API.
//!
//! They form a trait, because public methods would become part of the API of `rm-net`.

use super::{Plain, Transport};

/// Internal methods of [`Transport`].
pub trait TransportExt {
    /// Returns `true` if TCP callers must present a certificate.
    fn knows_callers(&self) -> bool;

    /// Returns `true` if a server may listen on addresses other than loopback.
    fn is_open_to_untrusted_peers(&self) -> bool;

    /// Returns one route for each address of `endpoint`. A route consists of a description and a
    /// transport that dials only that address.
    fn routes_to(&self, endpoint: &str) -> impl Future<Output = Vec<(String, Transport)>> + Send;

    /// Reloads the TLS files whenever they change. Completes only without TLS.
    fn watch_certificates(&self) -> impl Future<Output = ()> + Send;
}

impl TransportExt for Transport {
    async fn watch_certificates(&self) {
        #[cfg(feature = "rustls")]
        if let Some(tls) = self.tls_config() {
            tls.clone().watch(Default::default()).await;
        }
    }

    fn knows_callers(&self) -> bool {
        #[cfg(feature = "rustls")]
        if let Some(tls) = &self.tls {
            return tls.knows_callers();
        }
        false
    }

    fn is_open_to_untrusted_peers(&self) -> bool {
        self.knows_callers() || self.plain == Plain::Anywhere
    }

    async fn routes_to(&self, endpoint: &str) -> Vec<(String, Self)> {
        Self::routes_to(self, endpoint).await
    }
}
