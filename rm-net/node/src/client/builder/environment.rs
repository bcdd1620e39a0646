//! The settings that a client takes from the environment variables of `rmctl`.

use std::env;
use std::ffi::OsString;
use std::net::SocketAddr;

use super::ClientBuilder;
use crate::client::DEFAULT_ENDPOINT;
use crate::error::ConnectError;
#[cfg(not(feature = "rustls"))]
use crate::transport::Address;
use crate::transport::discovery::Endpoints;
#[cfg(feature = "rustls")]
use crate::transport::{TlsConfig, TlsFiles};

const CA: &str = "RM_TLS_CA";
const CERT: &str = "RM_TLS_CERT";
const KEY: &str = "RM_TLS_KEY";

impl ClientBuilder {
    /// Fills in the endpoints and certificates that the program has not set. Returns the endpoints.
    pub(super) fn read_environment(&mut self) -> Result<Endpoints, ConnectError> {
        let endpoints = match self.endpoints.is_empty() {
            true => Endpoints::from_environment(DEFAULT_ENDPOINT),
            false => self.endpoints.clone().into(),
        };
        self.endpoints = endpoints.current().to_vec();

        self.read_certificates().map_err(|why| ConnectError::Tls {
            endpoint: self.endpoints.join(","),
            why,
        })?;

        // The first attempt to connect may end too late to report this mistake.
        let is_forbidden = |endpoint: &String| {
            let address = endpoint.parse::<SocketAddr>();
            address.is_ok_and(|address| self.transport.forbids_plaintext_to(address))
        };
        if self.endpoints.iter().all(is_forbidden) {
            let endpoint = self.endpoints.join(",");
            return Err(ConnectError::Insecure { endpoint });
        }
        Ok(endpoints)
    }

    #[cfg(feature = "rustls")]
    fn read_certificates(&mut self) -> Result<(), String> {
        if self.transport.tls_config().is_some() {
            return Ok(());
        }

        let Some(files) = tls_files()? else {
            return Ok(());
        };
        let config = TlsConfig::load(files).map_err(|error| error.to_string())?;
        self.transport = self.transport.clone().tls(config);
        Ok(())
    }

    #[cfg(not(feature = "rustls"))]
    fn read_certificates(&self) -> Result<(), String> {
        let is_tcp = |endpoint: &String| matches!(endpoint.parse(), Ok(Address::Tcp(_)));
        let set = [CA, CERT, KEY]
            .into_iter()
            .find(|name| variable(name).is_some());
        match set.filter(|_| self.endpoints.iter().any(is_tcp)) {
            Some(name) => Err(format!(
                "{name} is set, but this program has no TLS; enable the feature `tls-aws-lc` or \
                 `tls-ring` of rm-net"
            )),
            None => Ok(()),
        }
    }
}

/// Returns the files that the `RM_TLS_*` variables name. A lone `RM_TLS_KEY` is ignored, because
/// it may complete the configuration file of `rmd`.
///
/// # Errors
///
/// Fails if the variables name only half of an identity.
#[cfg(feature = "rustls")]
pub fn tls_files_from_env() -> Result<Option<TlsFiles>, String> {
    if variable(CA).is_none() && variable(CERT).is_none() {
        return Ok(None);
    }
    tls_files()
}

/// Returns the files that the variables name, if there are any.
#[cfg(feature = "rustls")]
fn tls_files() -> Result<Option<TlsFiles>, String> {
    let mut files = match (variable(CERT), variable(KEY)) {
        (Some(cert), Some(key)) => TlsFiles::default().identity(cert, key),
        (None, None) => TlsFiles::default(),
        _ => return Err(format!("set both {CERT} and {KEY}, or neither")),
    };
    if let Some(ca) = variable(CA) {
        files = files.ca(ca);
    }
    if files == TlsFiles::default() {
        return Ok(None);
    }

    if let Some(name) = variable("RM_TLS_SERVER_NAME") {
        files = files.server_name(name.to_string_lossy());
    }
    Ok(Some(files))
}

/// Returns the value of a variable. An empty variable counts as unset.
fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}
