//! Files that operators have where a certificate or a key is wanted, and the command that makes the right one of them.
//!
//! Sentences only: each goes on after "FILE is no use: ". Nothing of what is in a key is in them.

use std::io;
use std::path::Path;

/// A key of a kind that nobody here signs with.
pub(super) const OTHER_KEY: &str = "its private key is of a kind that is not used here: make one of ECDSA (P-256 or P-384), Ed25519 or RSA (2048 to 4096 bits), as with 'openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256', and a certificate for it";

/// DER, and PKCS #12 in it, begin so; no text does.
const DER: u8 = 0x30;

/// A file that cannot be read.
pub(super) fn unread(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "give it to the user who runs this; a service of systemd gets files of root by LoadCredential="
        }
        _ => "it has to be there, and readable for this user",
    }
}

/// A certificate of X.509 version 1 or 2: `openssl x509 -req` makes them where no extension is asked for.
pub(super) fn old_version(subject: &str) -> String {
    format!(
        "the certificate {subject} in it is of X.509 version 1, which has no names of hosts and is refused by others: sign it again as version 3, with 'openssl x509 -req -extfile NAMES ..', where the file NAMES says subjectAltName=DNS:HOST"
    )
}

/// A chain in which the certificate of the key, called `subject`, is not the first.
pub(super) fn other_order(subject: &str, place: usize) -> String {
    let place = place + 1;
    format!(
        "its certificates stand in the wrong order: the one of the key, {subject}, is number {place} and has to be the first, then the one that signed it, and so on: write it anew, as with 'cat OWN.pem INTERMEDIATE.pem'"
    )
}

/// A file in which there is no certificate.
pub(super) fn no_certificate(text: &[u8], file: &Path) -> String {
    let labels = labels(text);
    let has = |label: &str| labels.iter().any(|one| one.ends_with(label));
    let file = file.display();
    let but = if has("CERTIFICATE REQUEST") {
        "but a request for one: name the certificate that your authority made of it".into()
    } else if has("TRUSTED CERTIFICATE") {
        format!(
            "but one with notes of OpenSSL: 'openssl x509 -in {file} -out NEW.pem' leaves them out"
        )
    } else if has("PRIVATE KEY") {
        "but a private key: name the file with the certificate here, and this one as its key".into()
    } else if has("PKCS7") {
        format!("but PKCS #7: 'openssl pkcs7 -print_certs -in {file} -out NEW.pem' takes them out")
    } else if text.first() == Some(&DER) {
        format!(
            "but something in DER form: 'openssl x509 -inform der -in {file} -out NEW.pem' translates a certificate, 'openssl pkcs12 -nokeys -in {file} -out NEW.pem' takes it out of a .p12 or .pfx"
        )
    } else {
        return "it holds no certificate in PEM form, which begins with -----BEGIN CERTIFICATE-----: name the file that does".into();
    };
    format!("it holds no certificate in PEM form, {but}")
}

/// A file in which there is no private key that can be read.
pub(super) fn no_key(text: &[u8], file: &Path) -> String {
    let labels = labels(text);
    let has = |label: &str| labels.iter().any(|one| one.ends_with(label));
    let file = file.display();
    // The older form says it in a line of its own.
    let is_encrypted = || {
        let mut lines = text.split(|&byte| byte == b'\n');
        lines.any(|line| {
            line.starts_with(b"Proc-Type:") && line.trim_ascii_end().ends_with(b"ENCRYPTED")
        })
    };
    if has("ENCRYPTED PRIVATE KEY") || is_encrypted() {
        return format!(
            "its private key is encrypted, and nobody is asked for the pass phrase: 'openssl pkey -in {file} -out NEW.key' writes it without, for its owner alone"
        );
    }
    let but = if has("OPENSSH PRIVATE KEY") {
        "but one of OpenSSH: name the key that the certificate was issued for".into()
    } else if has("PRIVATE KEY") {
        // Without the library's own words, which may have a line of the file in them.
        return "its private key is damaged: copy the whole file again, from -----BEGIN to the end of the line with -----END".into();
    } else if has("CERTIFICATE") {
        "but a certificate: name the file with its key here".into()
    } else if has("PUBLIC KEY") {
        "but a public one: name the file with the private half".into()
    } else if text.first() == Some(&DER) {
        format!(
            "but something in DER form: 'openssl pkey -inform der -in {file} -out NEW.key' translates a key, 'openssl pkcs12 -nocerts -nodes -in {file} -out NEW.key' takes it out of a .p12 or .pfx"
        )
    } else {
        return "it holds no private key in PEM form, which begins with -----BEGIN PRIVATE KEY-----: name the file that does".into();
    };
    format!("it holds no private key in PEM form, {but}")
}

/// The names that a file in PEM form gives its parts.
fn labels(text: &[u8]) -> Vec<&str> {
    let lines = text.split(|&byte| byte == b'\n');
    let labels = lines.filter_map(|line| {
        let label = line.strip_prefix(b"-----BEGIN ")?;
        let label = label.trim_ascii_end().strip_suffix(b"-----")?;
        std::str::from_utf8(label).ok()
    });
    labels.collect()
}
