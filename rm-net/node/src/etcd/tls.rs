//! TLS connections to etcd.
//!
//! This module performs the handshake itself, because each TLS feature of `tonic` would add a
//! rustls provider to the whole program.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fs, io};

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use super::client::tls_error;
use super::config::{EtcdConfig, EtcdTls};
use crate::error::etcd::CoordinatorError;
use crate::error::tls_text::in_plain_words;
use crate::transport::{pem, tls_provider};

/// The ALPN identifier of HTTP/2, which gRPC requires.
const HTTP2: &[u8] = b"h2";

/// A connector that opens TLS connections to one endpoint.
#[derive(Clone)]
pub(super) struct EtcdConnector {
    tls: TlsConnector,
    /// The name to expect in etcd's certificate.
    name: ServerName<'static>,
}

impl EtcdConnector {
    /// Reads the TLS files for a connection to `endpoint`, which has the URL `url`. Returns `None`
    /// if `config` has no TLS settings.
    pub(super) fn new(
        config: &EtcdConfig,
        endpoint: &str,
        url: &Uri,
    ) -> Result<Option<Self>, CoordinatorError> {
        let Some(files) = &config.tls else {
            return Ok(None);
        };

        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = files.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| tls_error(endpoint, format!("'{name}' is not a valid server name")))?;

        let tls = Arc::new(client_config(files, endpoint)?).into();
        Ok(Some(Self { tls, name }))
    }

    async fn connect(self, target: Uri) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let address = target.authority().map_or("", |address| address.as_str());
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;

        let stream = self.tls.connect(self.name, socket).await?;
        let (_, session) = stream.get_ref();
        if session.alpn_protocol() != Some(HTTP2) {
            return Err(io::Error::other("HTTP/2 was not negotiated"));
        }
        Ok(TokioIo::new(stream))
    }
}

impl Service<Uri> for EtcdConnector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        Box::pin(self.clone().connect(target))
    }
}

fn client_config(files: &EtcdTls, endpoint: &str) -> Result<ClientConfig, CoordinatorError> {
    let unusable = |error: rustls::Error| tls_error(endpoint, in_plain_words(&error.to_string()));
    let provider = tls_provider().map_err(|error| tls_error(endpoint, error.to_string()))?;
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder
        .with_safe_default_protocol_versions()
        .map_err(unusable)?;

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(&files.ca)?);
    let builder = builder.with_root_certificates(roots);

    let mut config = match &files.identity {
        Some((chain, key)) => builder
            .with_client_auth_cert(certificates(chain)?, private_key(key)?)
            .map_err(unusable)?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![HTTP2.into()];
    Ok(config)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, CoordinatorError> {
    pem::certificates(&read(path)?).map_err(|why| file_error(path, &why.to_string()))
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, CoordinatorError> {
    // The parser's error is not shown, because it can quote the key.
    let key = PrivateKeyDer::from_pem_slice(read(path)?.as_bytes());
    key.map_err(|_| file_error(path, "it contains no unencrypted private key in PEM format"))
}

fn read(path: &Path) -> Result<String, CoordinatorError> {
    let bytes = fs::read(path).map_err(|error| file_error(path, &error.to_string()))?;
    Ok(pem::normalize(&bytes))
}

fn file_error(path: &Path, what: &str) -> CoordinatorError {
    let (path, what) = (path.into(), what.into());
    CoordinatorError::File { path, what }
}
