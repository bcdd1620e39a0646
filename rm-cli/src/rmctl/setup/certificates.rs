//! Keys, the two CAs and the certificates that they issue.
//!
//! etcd has its own CA, because anyone who can write to etcd controls the membership. A client's
//! certificate has no host name and is not valid for servers, so no choice of name lets a client
//! act as a member.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::directory::{PRIVATE, PUBLIC, SetupDirectory, unusable};
use crate::args::SetupHost;
use crate::io::exit::{Exit, Failure};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a CA is valid.
const AUTHORITY_DAYS: u32 = 20 * 365;
/// The limit of X.509 for a common name.
const COMMON_NAME_CHARS_MAX: usize = 64;

/// One of the two CAs.
#[derive(Clone, Copy, Debug)]
pub(super) enum AuthorityKind {
    Rm,
    Etcd,
}

impl AuthorityKind {
    pub(super) const ALL: [Self; 2] = [Self::Rm, Self::Etcd];

    pub(super) const fn key_file(self) -> &'static str {
        match self {
            Self::Rm => "ca.key",
            Self::Etcd => "etcd-ca.key",
        }
    }

    const fn certificate_file(self) -> &'static str {
        match self {
            Self::Rm => "ca.pem",
            Self::Etcd => "etcd-ca.pem",
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Rm => "rm",
            Self::Etcd => "etcd",
        }
    }
}

/// The contents of a certificate.
#[derive(Debug)]
pub(super) struct CertificateSubject {
    pub(super) authority: AuthorityKind,
    /// The identity. A URI becomes an alternative name. Any other identity must be the first of
    /// `hosts`, if there are any.
    pub(super) identity: String,
    /// The names and addresses of a server. Without any, the certificate is valid only for clients.
    pub(super) hosts: Vec<SetupHost>,
}

impl CertificateSubject {
    /// Returns the subject of the client `name`.
    pub(super) fn client(name: &SetupHost) -> Self {
        Self::without_hosts(format!("rm://client/{name}"))
    }

    /// Returns a subject that can only connect to members.
    pub(super) const fn without_hosts(identity: String) -> Self {
        Self {
            authority: AuthorityKind::Rm,
            identity,
            hosts: Vec::new(),
        }
    }

    fn parameters(&self, days: u32) -> Result<CertificateParams, rcgen::Error> {
        let mut params = parameters(&self.identity, days);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !self.hosts.is_empty() {
            let usages = &mut params.extended_key_usages;
            usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        if self.identity.contains("://") {
            let uri = SanType::URI(self.identity.as_str().try_into()?);
            params.subject_alt_names.push(uri);
        }
        for host in &self.hosts {
            params.subject_alt_names.push(match host {
                SetupHost::Name(name) => SanType::DnsName(name.as_str().try_into()?),
                SetupHost::Address(address) => SanType::IpAddress(*address),
            });
        }
        Ok(params)
    }
}

/// A certificate that was issued or renewed.
#[derive(Debug, JsonSchema, Serialize)]
pub(crate) struct IssuedLine {
    /// The path of the certificate.
    pub(super) file: String,
    /// The identity that access rules refer to.
    pub(super) identity: String,
    /// The day on which the certificate expires, as YYYY-MM-DD in UTC.
    pub(super) expires: String,
}

/// A certificate, its key and the certificate of its CA, in PEM format.
pub(super) struct IssuedFiles {
    pub(super) ca: String,
    pub(super) certificate: String,
    pub(super) key: String,
}

/// The CAs of a directory.
pub(super) struct CertificateIssuer<'a> {
    pub(super) directory: &'a SetupDirectory,
    rm: Issuer<'static, KeyPair>,
    etcd: Issuer<'static, KeyPair>,
    fingerprints: &'a [String; 2],
    days: u32,
    pub(super) issued: Vec<IssuedLine>,
}

impl<'a> CertificateIssuer<'a> {
    /// Loads both CAs, to issue certificates that are valid for `days`. The keys must have the given fingerprints.
    pub(super) fn load(
        directory: &'a SetupDirectory,
        fingerprints @ [rm, etcd]: &'a [String; 2],
        days: u32,
    ) -> Result<Self, Failure> {
        Ok(Self {
            directory,
            rm: load_authority(directory, AuthorityKind::Rm, rm)?,
            etcd: load_authority(directory, AuthorityKind::Etcd, etcd)?,
            fingerprints,
            days,
            issued: Vec::new(),
        })
    }

    /// Writes `FOLDER/STEM.pem` and a copy of the CA's certificate. Creates `FOLDER/STEM.key` if it
    /// is missing.
    pub(super) fn issue(
        &mut self,
        folder: &str,
        stem: &str,
        subject: CertificateSubject,
    ) -> Result<IssuedFiles, Failure> {
        let directory = self.directory;
        let file = format!("{folder}/{stem}.pem");
        let key = load_or_create_key(directory, &format!("{folder}/{stem}.key"))?;
        let issuer = match subject.authority {
            AuthorityKind::Rm => &self.rm,
            AuthorityKind::Etcd => &self.etcd,
        };
        let failed = |error| unusable("issue", &directory.path(&file), &error);
        let params = subject.parameters(self.days).map_err(failed)?;
        let certificate = params.signed_by(&key, issuer).map_err(failed)?.pem();
        directory.replace(&file, &certificate, PUBLIC)?;
        let ca_file = subject.authority.certificate_file();
        let ca = directory.read(ca_file)?;
        directory.replace(&format!("{folder}/{ca_file}"), &ca, PUBLIC)?;
        self.issued.push(IssuedLine {
            file: directory.path(&file).display().to_string(),
            identity: subject.identity,
            expires: params.not_after.date().to_string(),
        });
        Ok(IssuedFiles {
            ca,
            certificate,
            key: key.serialize_pem(),
        })
    }

    /// Returns the fingerprint of a CA's key.
    pub(super) fn fingerprint(&self, kind: AuthorityKind) -> &'a str {
        let [rm, etcd] = self.fingerprints;
        match kind {
            AuthorityKind::Rm => rm,
            AuthorityKind::Etcd => etcd,
        }
    }
}

/// Loads a CA's key, and writes the CA's certificate if it is missing. The CA's name depends only
/// on its key, so a new certificate for the CA also verifies all earlier certificates.
fn load_authority(
    directory: &SetupDirectory,
    kind: AuthorityKind,
    expected: &str,
) -> Result<Issuer<'static, KeyPair>, Failure> {
    let hint = "restore the file from a backup, because the cluster trusts no other CA";
    let key = load_key(directory, kind.key_file()).map_err(|failure| failure.hint(hint))?;
    let fingerprint = fingerprint(&key);
    if fingerprint != expected {
        let path = directory.path(kind.key_file());
        return Err(unusable("use", &path, &"it is the key of another CA").hint(hint));
    }
    let mut params = parameters(&format!("{} CA {fingerprint}", kind.name()), AUTHORITY_DAYS);
    // A renewal keeps this certificate, so a wrong clock must not make it invalid.
    params.not_before = date_time_ymd(2020, 1, 1);
    let earliest_expiry = params.not_before + DAY * AUTHORITY_DAYS;
    params.not_after = params.not_after.max(earliest_expiry);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let file = kind.certificate_file();
    let certificate = params.self_signed(&key);
    let certificate =
        certificate.map_err(|error| unusable("issue", &directory.path(file), &error))?;
    directory.write_once(file, &certificate.pem(), PUBLIC)?;
    Ok(Issuer::new(params, key))
}

fn parameters(common_name: &str, days: u32) -> CertificateParams {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(elapsed.as_secs());
    let mut params = CertificateParams::default();
    // The clock of a new machine may be behind.
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;
    // The default serial number depends only on the key, so a renewal would repeat it.
    params.serial_number = Some(fastrand::u128(1..).to_be_bytes().to_vec().into());
    params.distinguished_name = DistinguishedName::new();
    let common_name: String = common_name.chars().take(COMMON_NAME_CHARS_MAX).collect();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params
}

/// Returns a short text that distinguishes keys. It detects mistakes, and is not a secure hash.
pub(super) fn fingerprint(key: &KeyPair) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(key.public_key_raw()))
}

/// Loads the key in `file`, after generating an ECDSA P-256 key if the file is missing.
pub(super) fn load_or_create_key(
    directory: &SetupDirectory,
    file: &str,
) -> Result<KeyPair, Failure> {
    if !directory.has(file) {
        let key = KeyPair::generate().map_err(|error| {
            Failure::new(Exit::SYSTEM, format_args!("cannot generate a key: {error}"))
        })?;
        directory.write_once(file, &key.serialize_pem(), PRIVATE)?;
    }
    load_key(directory, file)
        .map_err(|failure| failure.hint("restore the file, or remove it to get a new key"))
}

fn load_key(directory: &SetupDirectory, file: &str) -> Result<KeyPair, Failure> {
    let key = KeyPair::from_pem(&directory.read(file)?).map_err(|_| {
        let error = "it is not an unencrypted PKCS #8 key in PEM format";
        unusable("use", &directory.path(file), &error)
    })?;
    directory.restrict(file, PRIVATE)?;
    Ok(key)
}
