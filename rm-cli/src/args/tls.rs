//! The transport security flags that `rmctl` and `rmd` share.

#[cfg(feature = "rustls")]
use std::path::PathBuf;

use clap::Args;
use rm_node::Transport;
#[cfg(feature = "rustls")]
use rm_node::{TlsConfig, TlsFiles};

use crate::io::exit::Failure;

/// TLS certificates, and whether to allow plaintext connections to other machines.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Security")]
pub(crate) struct TlsArgs {
    /// PEM file with this process's certificate and any intermediate certificates
    #[cfg(feature = "rustls")]
    #[arg(long, global = true, env = "RM_TLS_CERT", value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert
    #[cfg(feature = "rustls")]
    #[arg(long, global = true, env = "RM_TLS_KEY", value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Connect to servers over TLS, and verify them with the CA certificates in this file
    #[cfg(feature = "rustls")]
    #[arg(long, global = true, env = "RM_TLS_CA", value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Name to expect in server certificates [default: the host in the server's address]
    #[cfg(feature = "rustls")]
    #[arg(long, global = true, env = "RM_TLS_SERVER_NAME", value_name = "NAME")]
    pub(crate) tls_server_name: Option<String>,
    /// Allow connections to and from other machines without TLS. Anyone on the network path can
    /// read or modify the traffic
    #[arg(long, global = true)]
    pub(crate) insecure: bool,
}

impl TlsArgs {
    /// Builds the transport that these flags describe. `client_ca` is the CA file for verifying
    /// clients, if any.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be loaded, or if only one of the certificate and the key is set.
    #[cfg(feature = "rustls")]
    pub(crate) fn transport(&self, client_ca: Option<&PathBuf>) -> Result<Transport, Failure> {
        let mut files = TlsFiles::default();
        match (&self.tls_cert, &self.tls_key) {
            (Some(cert), Some(key)) => files = files.identity(cert, key),
            (None, None) => {}
            (Some(_), None) => return Err(missing("--tls-key or RM_TLS_KEY")),
            (None, Some(_)) => return Err(missing("--tls-cert or RM_TLS_CERT")),
        }
        if let Some(ca) = &self.tls_ca {
            files = files.ca(ca);
        }
        if let Some(ca) = client_ca {
            files = files.client_ca(ca);
        }
        let has_some = files != TlsFiles::default();
        if let Some(name) = &self.tls_server_name {
            files = files.server_name(name);
        }
        if !has_some {
            return Ok(self.plain());
        }
        let config = TlsConfig::load(files).map_err(Failure::config)?;
        Ok(self.plain().tls(config))
    }

    #[cfg(not(feature = "rustls"))]
    pub(crate) fn transport(&self) -> Result<Transport, Failure> {
        Ok(self.plain())
    }

    fn plain(&self) -> Transport {
        let transport = Transport::default();
        if self.insecure {
            transport.insecure()
        } else {
            transport
        }
    }
}

/// Returns the error for a certificate without a key, or a key without a certificate. `what` names
/// the missing flag and its environment variable.
#[cfg(feature = "rustls")]
fn missing(what: &str) -> Failure {
    Failure::usage(
        "a TLS certificate and its key must be set together, but only one of them is set",
    )
    .hint(format!("also set {what}, or set neither"))
}
