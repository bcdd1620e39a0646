//! A service that uses rustls with one provider, and also takes a lock over TLS.
//!
//! `cargo xtask long --only oldest-deps` builds this program outside the workspace. A process can
//! install a provider only once, so the argument selects one case for each run.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rm_net::{Client, Node, TlsConfig, TlsError, TlsFiles};
use rustls::crypto::CryptoProvider;
#[cfg(feature = "aws-lc")]
use rustls::crypto::aws_lc_rs::default_provider;
#[cfg(feature = "ring")]
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// A timeout that only a hang can exceed.
const TIMEOUT: Duration = Duration::from_secs(120);

const HOST: &str = "localhost";

/// A directory with a CA, and with one certificate that servers and clients share.
struct Certificates(TempDir);

#[tokio::main]
async fn main() -> Result {
    let case = std::env::args().nth(1).ok_or("specify a case")?;
    tokio::time::timeout(TIMEOUT, run(&case)).await??;
    println!("{case}: passed");
    Ok(())
}

async fn run(case: &str) -> Result {
    let certificates = Certificates::generate()?;
    match case {
        // The service's own setup makes rustls install its default provider.
        "own-tls-first" => {
            connect_with_own_tls(&certificates).await?;
            lock_over_tls(&certificates).await
        }
        "lock-first" => {
            lock_over_tls(&certificates).await?;
            assert!(CryptoProvider::get_default().is_none());
            connect_with_own_tls(&certificates).await
        }
        "install-first" => {
            let installed = default_provider().install_default();
            installed.map_err(|_| "a provider was already installed")?;

            lock_over_tls(&certificates).await?;
            connect_with_own_tls(&certificates).await
        }
        "no-provider" => {
            let error = certificates.load().expect_err("no provider is installed");
            assert!(error.to_string().contains("install_default()"), "{error}");
            assert!(CryptoProvider::get_default().is_none());

            // The failure has no lasting effect.
            connect_with_own_tls(&certificates).await?;
            lock_over_tls(&certificates).await
        }
        // An installed provider takes precedence over the provider of a feature.
        "no-tls-1.3" => {
            let mut provider = default_provider();
            provider
                .cipher_suites
                .retain(|suite| suite.tls13().is_none());
            let installed = provider.install_default();
            installed.map_err(|_| "a provider was already installed")?;

            let error = certificates.load().expect_err("the provider is unsuitable");
            assert!(error.to_string().contains("supports TLS 1.3"), "{error}");
            Ok(())
        }
        _ => Err(format!("there is no case '{case}'").into()),
    }
}

/// Sends one byte over a connection whose configuration names no provider.
async fn connect_with_own_tls(certificates: &Certificates) -> Result {
    let chain = vec![CertificateDer::from_pem_file(certificates.path("own.pem"))?];
    let key = PrivateKeyDer::from_pem_file(certificates.path("own.key"))?;
    let server = ServerConfig::builder().with_no_client_auth();
    let acceptor = TlsAcceptor::from(Arc::new(server.with_single_cert(chain, key)?));

    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificates.path("ca.pem"))?)?;
    let client = ClientConfig::builder().with_root_certificates(roots);
    let connector = TlsConnector::from(Arc::new(client.with_no_client_auth()));

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let outgoing = TcpStream::connect(listener.local_addr()?).await?;
    let (incoming, _) = listener.accept().await?;
    let (mut sender, mut receiver) = tokio::try_join!(
        connector.connect(HOST.try_into()?, outgoing),
        acceptor.accept(incoming),
    )?;

    sender.write_u8(7).await?;
    sender.flush().await?;
    assert_eq!(receiver.read_u8().await?, 7);
    Ok(())
}

/// Passes a lock between two clients of a server that requires mutual TLS.
async fn lock_over_tls(certificates: &Certificates) -> Result {
    let tls = certificates.load()?;
    let server = Node::builder().listen("127.0.0.1:0").tls(tls.clone());
    let server = server.data_dir(certificates.path("data")).start().await?;

    let address = server.addresses()[0].to_string();
    let connect = || Client::builder().endpoint(&address).tls(tls.clone());
    let first = connect().await?.rw_lock("volumes/42");
    let second = connect().await?.rw_lock("volumes/42");

    let guard = first.write().await?;
    let refused = second.write().timeout(Duration::from_secs(1)).await;
    assert!(refused.is_err_and(|error| error.is_temporary()));

    let token = guard.fence();
    drop(guard);
    assert!(second.write().await?.fence() > token);
    Ok(())
}

impl Certificates {
    fn generate() -> Result<Self> {
        let mut ca = CertificateParams::new([])?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;

        let key = KeyPair::generate()?;
        let own = CertificateParams::new([HOST.into()])?.signed_by(&key, &ca)?;

        let certificates = Self(tempfile::tempdir()?);
        std::fs::write(certificates.path("ca.pem"), ca.pem())?;
        std::fs::write(certificates.path("own.pem"), own.pem())?;
        std::fs::write(certificates.path("own.key"), key.serialize_pem())?;
        Ok(certificates)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn load(&self) -> std::result::Result<TlsConfig, TlsError> {
        let files = TlsFiles::default()
            .identity(self.path("own.pem"), self.path("own.key"))
            .ca(self.path("ca.pem"))
            .client_ca(self.path("ca.pem"))
            .server_name(HOST);
        TlsConfig::load(files)
    }
}
