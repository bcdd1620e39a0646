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

/// The first byte of DER data, including PKCS #12. PEM text does not start with it.
const DER: u8 = 0x30;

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

/// Returns the hint for a file that contains no certificate.
pub(super) fn no_certificate(text: &[u8], file: &Path) -> String {
    let labels = labels(text);
    let has = |label: &str| labels.iter().any(|one| one.ends_with(label));
    let file = file.display();

    let but = if has("CERTIFICATE REQUEST") {
        "but a certificate request: specify the certificate that your CA issued for it".into()
    } else if has("TRUSTED CERTIFICATE") {
        format!(
            "but one with OpenSSL trust settings: 'openssl x509 -in {file} -out NEW.pem' \
             removes them"
        )
    } else if has("PRIVATE KEY") {
        "but a private key: specify the certificate file here, and this file as its key".into()
    } else if has("PKCS7") {
        format!(
            "but PKCS #7: 'openssl pkcs7 -print_certs -in {file} -out NEW.pem' extracts the certificates"
        )
    } else if text.first() == Some(&DER) {
        format!(
            "but DER data: 'openssl x509 -inform der -in {file} -out NEW.pem' converts a \
             certificate, and 'openssl pkcs12 -nokeys -in {file} -out NEW.pem' extracts one \
             from a .p12 or .pfx"
        )
    } else {
        return "it holds no certificate in PEM form, which begins with -----BEGIN CERTIFICATE-----: \
         specify a file that does".into();
    };

    format!("it holds no certificate in PEM form, {but}")
}

/// Returns the hint for a file that contains no readable private key.
pub(super) fn no_key(text: &[u8], file: &Path) -> String {
    let labels = labels(text);
    let has = |label: &str| labels.iter().any(|one| one.ends_with(label));
    let file = file.display();

    // The legacy PEM format marks encryption in a header line.
    let is_encrypted = || {
        let mut lines = text.split(|&byte| byte == b'\n');
        lines.any(|line| {
            line.starts_with(b"Proc-Type:") && line.trim_ascii_end().ends_with(b"ENCRYPTED")
        })
    };
    if has("ENCRYPTED PRIVATE KEY") || is_encrypted() {
        return format!(
            "its private key is encrypted, and passphrases are not supported: 'openssl pkey \
             -in {file} -out NEW.key' writes an unencrypted copy that only its owner can \
             read"
        );
    }

    let but = if has("OPENSSH PRIVATE KEY") {
        "but an OpenSSH key: specify the key that the certificate was issued for".into()
    } else if has("PRIVATE KEY") {
        // Omit the parser's error message, which may quote a line of the key.
        return "its private key is damaged: copy the whole file again, from -----BEGIN to the end of the line with -----END".into();
    } else if has("CERTIFICATE") {
        "but a certificate: specify its key file here".into()
    } else if has("PUBLIC KEY") {
        "but a public key: specify the private key file".into()
    } else if text.first() == Some(&DER) {
        format!(
            "but DER data: 'openssl pkey -inform der -in {file} -out NEW.key' converts a \
             key, and 'openssl pkcs12 -nocerts -nodes -in {file} -out NEW.key' extracts one \
             from a .p12 or .pfx"
        )
    } else {
        return "it holds no private key in PEM form, which begins with -----BEGIN PRIVATE KEY-----: \
         specify a file that does".into();
    };

    format!("it holds no private key in PEM form, {but}")
}

/// Returns the labels of the sections in a PEM file.
fn labels(text: &[u8]) -> Vec<&str> {
    let lines = text.split(|&byte| byte == b'\n');
    let labels = lines.filter_map(|line| {
        let label = line.strip_prefix(b"-----BEGIN ")?;
        let label = label.trim_ascii_end().strip_suffix(b"-----")?;
        std::str::from_utf8(label).ok()
    });
    labels.collect()
}
