//! Reads the certificates of a PEM file. The parser alone skips every line that it does not
//! recognize, and its errors can quote a private key from the same file.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use thiserror::Error;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
/// The end of the first and last line of every kind of certificate.
const MARKER: &str = "CERTIFICATE-----";

/// The error for a certificate that the parser would skip or reject.
#[derive(Debug, Error)]
#[error("a certificate cannot be read at line {line}: {flaw}")]
pub(crate) struct UnreadableCertificate {
    line: usize,
    flaw: Flaw,
}

/// The cause and the remedy. `openssl x509` is advised only for a single certificate, because it
/// drops the others.
#[derive(Clone, Copy, Debug, Error)]
enum Flaw {
    #[error(
        "it is in OpenSSL's trusted form: replace it with the output of 'openssl x509 -in ONE.pem', \
         where ONE.pem holds only that certificate, and repeat that for each such certificate \
         that you trust"
    )]
    TrustedForm,
    #[error("it is saved as UTF-16: save it as UTF-8 before you add it to the file")]
    Utf16,
    #[error(
        "the lines {BEGIN} and {END} must be written like that, each on its own line and without \
         indentation"
    )]
    Framing,
    #[error("its text is incomplete or damaged: replace it with a new copy")]
    Damaged,
}

impl Flaw {
    /// Returns the flaw of a line that has a marker, but neither begins nor ends a certificate.
    fn of_marker(line: &str) -> Self {
        if line.contains('\0') {
            Self::Utf16
        } else if line.contains("TRUSTED CERTIFICATE") {
            Self::TrustedForm
        } else {
            Self::Framing
        }
    }

    const fn at(self, line: usize) -> UnreadableCertificate {
        UnreadableCertificate { line, flaw: self }
    }
}

/// Removes byte order marks, and separates the sections of files that `cat` has joined. The
/// separator is a carriage return, so that the lines keep their numbers.
pub(crate) fn normalize(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    text.replace("----------BEGIN ", "-----\r-----BEGIN ")
}

/// Returns the certificates in a [normalized](normalize) text.
///
/// # Errors
///
/// Fails if a certificate that is not commented out cannot be read.
pub(crate) fn certificates(
    text: &str,
) -> Result<Vec<CertificateDer<'static>>, UnreadableCertificate> {
    let lines = (1..).zip(text.split('\n'));
    let lines = lines.flat_map(|(number, line)| line.split('\r').map(move |part| (number, part)));

    let mut all = Vec::new();
    // The number of the first line of the current certificate, and its text so far.
    let mut current: Option<(usize, String)> = None;
    for (number, line) in lines {
        // `cat` appends the comment of the next file to a last line that has no line break.
        let is_end = (line.strip_prefix(END)).is_some_and(|rest| !has_marker(rest));
        current = match (current, if is_end { END } else { line.trim_end() }) {
            (None, BEGIN) => Some((number, format!("{BEGIN}\n"))),
            (None, END) => return Err(Flaw::Damaged.at(number)),
            (Some((first, _)), BEGIN) => return Err(Flaw::Damaged.at(first)),
            (Some((first, section)), END) => {
                let parsed = CertificateDer::from_pem_slice((section + END).as_bytes());
                all.push(parsed.map_err(|_| Flaw::Damaged.at(first))?);
                None
            }
            _ if has_marker(line) => return Err(Flaw::of_marker(line).at(number)),
            (Some((first, section)), line) => Some((first, section + line + "\n")),
            (None, _) => None,
        };
    }
    current.map_or(Ok(all), |(first, _)| Err(Flaw::Damaged.at(first)))
}

/// Returns `true` if `line` is no comment and has a marker, even with zero bytes between its letters.
fn has_marker(line: &str) -> bool {
    !line.starts_with('#') && line.replace('\0', "").contains(MARKER)
}
