//! The contents of the files of certificates and keys.
//!
//! Files are read whole, up to a limit; nothing of a key is ever printed.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rm_core::access::Identity;
use rm_process::FixedPath;
use rustls::RootCertStore;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{X509Certificate, X509Version};

use super::{TlsError, hints};

/// The most bytes of a file.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The most certificates in a file.
const CERTIFICATES_MAX: usize = 512;

/// The facts by which a file is known to be the same as before: when it was written, its size, its device and number.
pub(super) type Stamp = (i64, i64, u64, u64, u64);

/// `None`: there is none.
pub(super) fn stamp(file: &Path) -> Option<Stamp> {
    let file = fs::metadata(file).ok()?;
    Some((
        file.mtime(),
        file.mtime_nsec(),
        file.len(),
        file.dev(),
        file.ino(),
    ))
}

/// The purpose of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CertificateRole {
    /// It says who this process is.
    Own,
    /// It signs those of servers.
    Authority,
    /// It signs those of clients.
    ClientAuthority,
}

/// A certificate, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateView {
    /// Its purpose.
    pub role: CertificateRole,
    /// The file in which it is.
    pub file: PathBuf,
    /// The identity that it names.
    pub subject: String,
    /// The time at which it is of no use any more.
    pub not_after: SystemTime,
}

/// A certificate with those that lead to its authority, and its key. They go together.
pub(super) struct OwnCertificate {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// From when to when each of the chain is good.
    pub(super) spans: Vec<Validity>,
    /// The file of the key, where every user of the machine can read it.
    pub(super) open_key: Option<PathBuf>,
}

impl OwnCertificate {
    /// An error that only the library finds in them.
    pub(super) fn unusable(&self, error: &rustls::Error) -> TlsError {
        let file = self.spans.first().map(|span| span.file.clone());
        TlsError::Useless {
            file: file.unwrap_or_default(),
            why: error.to_string(),
        }
    }
}

/// The time in which a certificate is good.
#[derive(Clone, Debug)]
pub(super) struct Validity {
    pub(super) file: PathBuf,
    pub(super) subject: String,
    pub(super) not_before: SystemTime,
    pub(super) not_after: SystemTime,
}

/// A certificate and its key.
pub(super) fn own(
    cert: &FixedPath,
    key: &FixedPath,
    views: &mut Vec<CertificateView>,
) -> Result<OwnCertificate, TlsError> {
    let chain = certificates(cert)?;
    if let Some(first) = chain.first() {
        views.push(view(first, CertificateRole::Own, cert.given())?);
    }
    let text = read(key)?;
    let is_open = fs::metadata(key.resolved()).is_ok_and(|file| file.mode() & 0o004 != 0);
    let (cert, key) = (cert.given(), key.given());
    let parsed = PrivateKeyDer::from_pem_slice(&text);
    let parsed = parsed.map_err(|_| useless(key, hints::no_key(&text, key)))?;
    let spans = go_together(&chain, cert, &parsed, key)?;
    Ok(OwnCertificate {
        chain,
        key: parsed,
        spans,
        open_key: is_open.then(|| key.into()),
    })
}

/// Checks that others can follow the chain, and that its first certificate is that of the key.
fn go_together(
    chain: &[CertificateDer<'_>],
    cert: &Path,
    key: &PrivateKeyDer<'_>,
    key_file: &Path,
) -> Result<Vec<Validity>, TlsError> {
    let signs = any_supported_type(key).map_err(|_| useless(key_file, hints::OTHER_KEY.into()))?;
    let public = signs.public_key();
    let mut spans = Vec::with_capacity(chain.len());
    let mut place = None;
    for (index, one) in chain.iter().enumerate() {
        let parsed = parse(one).map_err(|why| useless(cert, why))?;
        let is_of_key = public
            .as_ref()
            .is_none_or(|public| public.as_ref() == parsed.public_key().raw);
        if is_of_key && place.is_none() {
            place = Some(index);
        }
        // A root at the end of the chain is passed over by others, whatever its version.
        let is_root = index > 0 && parsed.subject() == parsed.issuer();
        if parsed.version() != X509Version::V3 && !is_root {
            return Err(useless(cert, hints::old_version(&named_until(&parsed).0)));
        }
        let (subject, not_after) = named_until(&parsed);
        spans.push(Validity {
            file: cert.into(),
            subject,
            not_before: moment(parsed.validity().not_before.timestamp()),
            not_after,
        });
    }
    match place {
        Some(0) => Ok(spans),
        Some(place) => Err(useless(
            cert,
            hints::other_order(&spans[place].subject, place),
        )),
        None => Err(TlsError::Mismatch {
            cert: cert.into(),
            key: key_file.into(),
        }),
    }
}

/// The authorities in a file.
pub(super) fn authorities(
    path: &FixedPath,
    role: CertificateRole,
    views: &mut Vec<CertificateView>,
) -> Result<RootCertStore, TlsError> {
    let mut store = RootCertStore::empty();
    let file = path.given();
    for certificate in certificates(path)? {
        views.push(view(&certificate, role, file)?);
        let added = store.add(certificate);
        added.map_err(|error| useless(file, format!("it holds no authority: {error}")))?;
    }
    Ok(store)
}

fn certificates(path: &FixedPath) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let (file, text) = (path.given(), read(path)?);
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text)
        .take(CERTIFICATES_MAX + 1)
        .collect();
    let all =
        all.map_err(|error| useless(file, format!("a certificate cannot be read: {error}")))?;
    match all.len() {
        0 => Err(useless(file, hints::no_certificate(&text, file))),
        n if n > CERTIFICATES_MAX => {
            let why = format!("it holds more than {CERTIFICATES_MAX} certificates");
            Err(useless(file, why))
        }
        _ => Ok(all),
    }
}

fn read(path: &FixedPath) -> Result<Vec<u8>, TlsError> {
    let file = path.given();
    let failed = |source| TlsError::Read {
        file: file.into(),
        source,
    };
    let opened = File::open(path.resolved()).map_err(failed)?;
    let mut bytes = Vec::new();
    let mut limited = opened.take(FILE_BYTES_MAX + 1);
    limited.read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let why = format!("it has more than {FILE_BYTES_MAX} bytes");
        return Err(useless(file, why));
    }
    Ok(bytes)
}

fn useless(file: &Path, why: String) -> TlsError {
    let file = file.into();
    TlsError::Useless { file, why }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, String> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, certificate) =
        parsed.map_err(|error| format!("the certificate is malformed: {error}"))?;
    Ok(certificate)
}

fn view(
    certificate: &CertificateDer<'_>,
    role: CertificateRole,
    file: &Path,
) -> Result<CertificateView, TlsError> {
    let parsed = parse(certificate).map_err(|why| useless(file, why))?;
    let (subject, not_after) = named_until(&parsed);
    Ok(CertificateView {
        role,
        file: file.into(),
        subject,
        not_after,
    })
}

/// The name in a certificate, and until when it is good, if it can be read.
pub(super) fn validity(certificate: &CertificateDer<'_>) -> Option<(String, SystemTime)> {
    parse(certificate).ok().map(|parsed| named_until(&parsed))
}

fn named_until(certificate: &X509Certificate<'_>) -> (String, SystemTime) {
    let subject = match names(certificate).next() {
        Some(name) => name.to_owned(),
        None => certificate.subject().to_string(),
    };
    let not_after = moment(certificate.validity().not_after.timestamp());
    (subject, not_after)
}

/// A moment in seconds since 1970. Before that: over, whenever it was.
fn moment(seconds: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// The identity that a verified certificate names: the first URI, else the first name of the DNS, else the common name.
pub(super) fn identity(certificate: &CertificateDer<'_>) -> Result<Identity, String> {
    let parsed = parse(certificate)?;
    let name = names(&parsed).next();
    let name = name.ok_or(
        "the client's certificate names nobody: issue it with a URI, a name of the DNS or a common name",
    )?;
    Identity::certified(name).map_err(|error| error.to_string())
}

fn names<'a>(certificate: &'a X509Certificate<'_>) -> impl Iterator<Item = &'a str> {
    let alternatives = certificate.subject_alternative_name().ok().flatten();
    let alternatives = alternatives.map_or(&[][..], |names| &names.value.general_names);
    let uris = alternatives.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    let hosts = alternatives.iter().filter_map(|name| match name {
        GeneralName::DNSName(host) => Some(*host),
        _ => None,
    });
    let common = certificate.subject().iter_common_name();
    let common = common.filter_map(|name| name.as_str().ok());
    uris.chain(hosts).chain(common)
}
