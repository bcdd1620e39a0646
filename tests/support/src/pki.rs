//! Certificate authorities, certificates and the files that hold them.

use std::path::PathBuf;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
    SanType, date_time_ymd,
};
use tempfile::TempDir;

/// A temporary directory of certificates and keys.
#[derive(Debug)]
pub struct Pki {
    dir: TempDir,
}

/// A certificate authority.
#[derive(Debug)]
pub struct CertificateAuthority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Good {
    /// Currently valid.
    Long,
    /// Expired.
    Until2020,
    /// Not yet valid.
    From2100,
}

impl CertificateAuthority {
    /// Generates an authority with the common name `name`.
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("an authority");
        Self { issuer }
    }
}

impl Default for Pki {
    fn default() -> Self {
        Self::new()
    }
}

impl Pki {
    /// Creates an empty directory.
    pub fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { dir }
    }

    /// Returns the path of `file` in the directory.
    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    /// Atomically replaces the contents of `file`.
    pub fn write(&self, file: &str, text: &str) {
        // A concurrent reader sees either the old contents or the new ones.
        let next = self.path(&format!("{file}.next"));
        std::fs::write(&next, text).expect("written");
        std::fs::rename(next, self.path(file)).expect("renamed");
    }

    /// Writes the certificates of `authorities` to `file`.
    pub fn trust(&self, file: &str, authorities: &[&CertificateAuthority]) {
        let pem: String = authorities.iter().map(|one| one.issuer.pem()).collect();
        self.write(file, &pem);
    }

    /// Issues a certificate and writes `<file>.pem` and `<file>.key`. Names that contain `://` are
    /// treated as URIs.
    pub fn issue(&self, file: &str, by: &CertificateAuthority, names: &[&str], good: Good) {
        let mut params = parameters(names, Some(file));
        match good {
            Good::Long => {}
            Good::Until2020 => params.not_after = date_time_ymd(2020, 1, 2),
            Good::From2100 => params.not_before = date_time_ymd(2100, 1, 2),
        }
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &by.issuer).expect("signed");
        self.write(&format!("{file}.key"), &key.serialize_pem());
        self.write(&format!("{file}.pem"), &certificate.pem());
    }
}

/// A self-signed certificate and its private key.
#[derive(Debug)]
pub struct SelfSigned {
    /// The certificate in DER format.
    pub der: Vec<u8>,
    /// The certificate in PEM format.
    pub pem: String,
    /// The private key in PEM format.
    pub key: String,
}

impl SelfSigned {
    /// Generates a certificate with the given alternative names. Names that contain `://` are
    /// treated as URIs.
    pub fn new(names: &[&str], common_name: Option<&str>) -> Self {
        let key = KeyPair::generate().expect("a key");
        let certificate = parameters(names, common_name)
            .self_signed(&key)
            .expect("signed");
        Self {
            der: certificate.der().to_vec(),
            pem: certificate.pem(),
            key: key.serialize_pem(),
        }
    }
}

/// Returns the parameters of a leaf certificate, with host names ordered before URIs.
fn parameters(names: &[&str], common_name: Option<&str>) -> CertificateParams {
    let (uris, hosts): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| name.contains("://"));
    let hosts = hosts.into_iter().map(str::to_owned).collect::<Vec<_>>();
    let mut params = CertificateParams::new(hosts).expect("parameters");
    for uri in uris {
        let uri = SanType::URI(uri.try_into().expect("a URI"));
        params.subject_alt_names.push(uri);
    }
    params.distinguished_name = DistinguishedName::new();
    if let Some(name) = common_name {
        params.distinguished_name.push(DnType::CommonName, name);
    }
    params
}
