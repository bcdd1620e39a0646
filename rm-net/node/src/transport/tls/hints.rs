//! Hints for users who supply the wrong kind of file as a certificate or key. Where possible, a
//! hint includes the command that converts the file.
//!
//! Each hint follows the file name in an error message. Hints never contain key material.

use std::io;
use std::path::Path;

/// The hint for an unsupported key algorithm.
pub(super) const OTHER_KEY: &str = "its private key uses an unsupported algorithm: generate an ECDSA (P-256 or P-384), Ed25519 \
 or RSA (2048 to 4096 bits) key, for example with 'openssl genpkey -algorithm EC -pkeyopt \
 ec_paramgen_curve:P-256', and a certificate for it";

/// Returns the hint for a file that cannot be read.
pub(super) fn unread(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "make it readable by the user who runs this process; a systemd service can \
             receive root-owned files through LoadCredential="
        }
        _ => "the file must exist and be readable by this user",
    }
}

/// Returns the hint for an X.509 version 1 or 2 certificate, which `openssl x509 -req` creates if
/// no extension is requested.
pub(super) fn old_version(subject: &str) -> String {
    format!(
        "its certificate {subject} is X.509 version 1, which has no host names and is \
         rejected by peers: sign it again as version 3 with 'openssl x509 -req -extfile \
         NAMES ..', where the file NAMES contains subjectAltName=DNS:HOST"
    )
}

/// Returns the error for a client's certificate whose name has the given `fault`.
pub(super) fn unusable_name(fault: &str) -> String {
    format!(
        "the client's certificate {fault}: issue it with a URI, a DNS name or a common name that \
         identifies the client, for example from the request of 'openssl req -new -key KEY -subj \
         /CN=NAME'; an email or IP address does not count"
    )
}

/// Returns the hint for a certificate chain in the wrong order. `subject` names the certificate
/// that matches the key and should come first.
pub(super) fn other_order(subject: &str, place: usize) -> String {
    let place = place + 1;
    format!(
        "its certificates are in the wrong order: the key's certificate, {subject}, is \
         number {place} but must be first, followed by its issuer and so on: rewrite the \
         file, for example with 'cat OWN.pem INTERMEDIATE.pem'"
    )
}

/// Returns the hint for a file in which the certificate at index `place` is not valid X.509.
pub(super) fn malformed(place: usize) -> String {
    let place = place + 1;
    format!("its certificate number {place} is malformed: replace it with a new copy")
}

/// Returns the hint for a file that contains no certificate.
pub(super) fn no_certificate(file: &Path) -> String {
    format!(
        "it holds no certificate in PEM form, which begins with -----BEGIN CERTIFICATE-----: \
         specify a file that does, or convert a certificate with 'openssl x509 -in {} -out NEW.pem'",
        file.display()
    )
}

/// Returns the hint for a file that contains no readable private key. The hint omits the parser's
/// error message, which may quote the key.
pub(super) fn no_key(file: &Path) -> String {
    format!(
        "it holds no private key in PEM form, or the key is encrypted or damaged: specify another \
         file, or decrypt and convert a key with 'openssl pkey -in {} -out NEW.key'",
        file.display()
    )
}
