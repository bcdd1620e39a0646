//! Tests of certificate identities and of the diagnostics for invalid files.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use rm_test_support::pki::SelfSigned;
use rustls::pki_types::CertificateDer;
use tempfile::TempDir;

use super::files::identity;
use super::{CertificateRole, TlsConfig, TlsConfigExt as _, TlsError, TlsFiles};

/// An X.509 version 1 certificate, which `openssl x509 -req` creates if no extension is requested.
const VERSION_1_CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBFzCBvwIUOoAchc8zNZKtXM9uyBRdj3QAbUQwCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDb2xkMCAXDTI2MTIyNDA1MTcyN1oYDzIxMjYxMTMwMDUxNzI3WjAOMQww
CgYDVQQDDANvbGQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAATGGYH21ICka/RG
xAQ4PqTtsMSxhkCm3hIIdswdqIdl4GYL9vPldMSslJTk+HSeeQhuNwEPO1vLKHzy
AbqkjLRmMAoGCCqGSM49BAMCA0cAMEQCIDMjP4syI5QjBK6l9u5DFSu79lRcHmsR
2Ck9J2G5ObujAiBu5Hzomr+UaN9PEw0t3jPEjQnHFrzQXu2xRkm0qTkEUA==
-----END CERTIFICATE-----
";

fn named(alternatives: &[&str], common: Option<&str>) -> Result<String, String> {
    let der = CertificateDer::from(SelfSigned::new(alternatives, common).der);
    identity(&der).map(|identity| identity.to_string())
}

fn files() -> (TempDir, PathBuf, PathBuf) {
    let dir = tempfile::tempdir().expect("a directory");
    let (cert, key) = (dir.path().join("a.pem"), dir.path().join("a.key"));
    let certificate = SelfSigned::new(&[], Some("a"));
    std::fs::write(&cert, certificate.pem).expect("written");
    std::fs::write(&key, certificate.key).expect("written");
    (dir, cert, key)
}

#[test]
fn identity_prefers_uri_then_host_then_common_name() {
    let uri = "spiffe://prod/web";
    let host = "web.example.org";
    let both = [host, uri];
    assert_eq!(named(&both, Some("cn")).as_deref(), Ok("spiffe://prod/web"));
    assert_eq!(named(&[host], Some("cn")).as_deref(), Ok("web.example.org"));
    assert_eq!(named(&[], Some("cn")).as_deref(), Ok("cn"));
}

#[test]
fn certificate_without_name_or_with_reserved_name_is_rejected() {
    let error = named(&[], None).expect_err("no identity");
    assert!(error.contains("contains no identity"), "{error}");
    assert!(named(&[], Some("unix:uid=0")).is_err());
    assert!(named(&[], Some("anonymous")).is_err());
}

#[test]
fn incomplete_configuration_reports_what_is_missing() {
    let (dir, cert, key) = files();
    let error = |files: TlsFiles| TlsConfig::load(files).expect_err("refused").to_string();
    let missing = dir.path().join("missing.pem");
    assert!(error(TlsFiles::default()).contains("no file was given"));
    assert!(error(TlsFiles::default().ca(&missing)).contains("missing.pem"));
    assert!(error(TlsFiles::default().ca(&key)).contains("no certificate in PEM form"));
    let swapped = TlsFiles::default().identity(&key, &cert);
    assert!(error(swapped).contains("no certificate in PEM form"));
    let twice = TlsFiles::default().identity(&cert, &cert);
    assert!(error(twice).contains("no private key"));
    assert!(error(TlsFiles::default().client_ca(&cert)).contains("--tls-cert"));
    let named = TlsFiles::default().identity(&cert, &key).server_name("a b");
    assert!(matches!(
        TlsConfig::load(named),
        Err(TlsError::BadServerName { .. })
    ));
}

/// Returns the error from loading a certificate file and a key file with these contents.
fn refused(cert: &str, key: &str) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let files = (dir.path().join("a.pem"), dir.path().join("a.key"));
    std::fs::write(&files.0, cert).expect("written");
    std::fs::write(&files.1, key).expect("written");
    let error = TlsConfig::load(TlsFiles::default().identity(&files.0, &files.1));
    let error = error.expect_err("refused").to_string();
    assert!(!error.contains('\n'), "one line: {error}");
    error
}

/// Loads a CA file with these contents, and returns the number of its certificates.
fn authorities_in(contents: impl AsRef<[u8]>) -> Result<usize, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("ca.pem");
    std::fs::write(&file, contents).expect("written");
    let config = TlsConfig::load(TlsFiles::default().ca(&file));
    Ok(config.map_err(|it| it.to_string())?.certificates().len())
}

fn two_certificates() -> [String; 2] {
    ["a", "b"].map(|name| SelfSigned::new(&[], Some(name)).pem)
}

#[test]
fn every_certificate_of_joined_files_is_used() {
    let [a, b] = two_certificates();
    for bundle in [
        format!("{}{b}", a.trim_end()),
        format!("\u{feff}{a}\u{feff}{b}"),
        format!("{}\u{feff}{b}", a.trim_end()),
        format!("{}New CA\n{b}", a.trim_end()),
        format!("Old CA\n{a}\nNew CA\n{b}").replace('\n', "\r\n"),
    ] {
        assert_eq!(authorities_in(&bundle), Ok(2), "{bundle}");
    }
}

#[test]
fn certificate_that_is_commented_out_is_not_used() {
    let [a, b] = two_certificates();
    let bundle = format!("{a}# {}", b.replace('\n', "\n# "));
    assert_eq!(authorities_in(bundle), Ok(1));
}

#[test]
fn bundle_with_an_unreadable_certificate_is_refused() {
    let [a, b] = two_certificates();
    let utf16 = b.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let trusted = b.replace("CERTIFICATE", "TRUSTED CERTIFICATE");
    let line = a.lines().count() + 1;
    for (second, remedy) in [
        (
            format!("  {}", b.replace('\n', "\n  ")).into_bytes(),
            "without indentation",
        ),
        (trusted.into_bytes(), "holds only that certificate"),
        (format!("{}\n{b}", &b[..100]).into_bytes(), "a new copy"),
        (b[..100].into(), "a new copy"),
        (b.replacen('M', "?", 1).into_bytes(), "a new copy"),
        (utf16, "save it as UTF-8"),
    ] {
        let error = authorities_in([a.as_bytes(), &second].concat()).expect_err("refused");
        let place = format!("a certificate cannot be read at line {line}: ");
        assert!(error.contains(&place) && error.contains(remedy), "{error}");
    }
}

#[test]
fn certificate_that_has_lost_a_line_is_identified_by_its_number() {
    let [a, b] = two_certificates();
    let lost = b.lines().nth(2).expect("a line");
    let error = authorities_in(a + &b.replace(lost, "")).expect_err("refused");
    assert!(error.contains("number 2 is malformed"), "{error}");
}

#[test]
fn key_with_a_byte_order_mark_is_used() {
    let (_dir, cert, key) = files();
    let text = std::fs::read_to_string(&key).expect("text");
    std::fs::write(&key, format!("\u{feff}{text}")).expect("written");
    TlsConfig::load(TlsFiles::default().identity(&cert, &key)).expect("loaded");
}

#[test]
fn error_does_not_quote_a_key_in_the_certificate_file() {
    let own = SelfSigned::new(&[], Some("a"));
    let one_line = own.key.replace('\n', "\\n") + "x";
    let mixed = own.pem.replacen('\n', &format!("\n{one_line}\n"), 1);
    let error = refused(&mixed, &own.key);
    let expected = "a.pem is unusable: a certificate cannot be read at line 1: its text is \
                    incomplete or damaged: replace it with a new copy";
    assert!(error.ends_with(expected), "{error}");
}

#[test]
fn version_1_certificate_error_suggests_signing_again() {
    let key = SelfSigned::new(&[], Some("a")).key;
    let error = refused(VERSION_1_CERTIFICATE, &key);
    assert!(error.contains("a.pem is unusable"), "{error}");
    assert!(error.contains("old is X.509 version 1"), "{error}");
    assert!(error.contains("openssl x509 -req -extfile"), "{error}");
}

#[test]
fn encrypted_key_error_suggests_decrypting() {
    let certificate = SelfSigned::new(&[], Some("a"));
    let today =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let of_old = "-----BEGIN RSA PRIVATE KEY-----\r\nProc-Type: 4,ENCRYPTED\r\nDEK-Info: AES-256-CBC,77\r\n\r\nAAAA\r\n-----END RSA PRIVATE KEY-----\r\n";
    for key in [today, of_old] {
        let error = refused(&certificate.pem, key);
        assert!(
            error.contains("a.key is unusable") && error.contains("the key is encrypted"),
            "{error}"
        );
        assert!(error.contains("openssl pkey -in"), "{error}");
    }
}

#[test]
fn misordered_chain_is_distinguished_from_wrong_key() {
    let own = SelfSigned::new(&[], Some("own"));
    let above = SelfSigned::new(&[], Some("above"));
    let (right, wrong) = (own.pem.clone() + &above.pem, above.pem + &own.pem);
    let error = refused(&wrong, &own.key);
    assert!(
        error.contains("the wrong order: the key's certificate, own, is number 2"),
        "{error}"
    );
    let untrusted = SelfSigned::new(&[], Some("untrusted"));
    let error = refused(&right, &untrusted.key);
    assert!(error.contains("does not match the certificate"), "{error}");
}

#[test]
fn wrong_file_type_is_reported_with_remedy() {
    let certificate = SelfSigned::new(&[], Some("a"));
    let (cert, key) = (certificate.pem, certificate.key);
    let part = |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
    for text in [
        String::new(),
        key.clone(),
        part("CERTIFICATE REQUEST"),
        part("TRUSTED CERTIFICATE"),
        part("PKCS7"),
        "0\u{1}".into(),
    ] {
        let error = refused(&text, &key);
        assert!(error.contains("a.pem is unusable"), "{error}");
        assert!(error.contains("openssl x509 -in"), "{error}");
    }
    for (text, told) in [
        (String::new(), "no private key in PEM form"),
        (cert.clone(), "no private key in PEM form"),
        (part("PUBLIC KEY"), "no private key in PEM form"),
        (part("OPENSSH PRIVATE KEY"), "no private key in PEM form"),
        (key[..key.len() / 2].into(), "damaged"),
        (part("PRIVATE KEY"), "unsupported algorithm"),
        ("0\u{1}".into(), "openssl pkey -in"),
    ] {
        let error = refused(&cert, &text);
        assert!(error.contains("a.key") && error.contains(told), "{error}");
    }
}

#[test]
fn warnings_state_whether_peers_reject_the_process() {
    let (_dir, cert, key) = files();
    let load = || {
        let config = TlsConfig::load(TlsFiles::default().identity(&cert, &key)).expect("loaded");
        config.loaded()
    };
    let set_mode = |mode| std::fs::set_permissions(&key, Permissions::from_mode(mode));
    set_mode(0o640).expect("its mode");
    let now = SystemTime::now();
    assert_eq!(load().remarks(now), []);
    set_mode(0o644).expect("its mode");
    let remarks = load().remarks(now);
    assert!(
        !remarks[0].0 && remarks[0].1.contains("chmod 600"),
        "{remarks:?}"
    );
    set_mode(0o600).expect("its mode");
    // Generated certificates are valid from 1975 to 4096.
    let remarks = load().remarks(SystemTime::UNIX_EPOCH);
    assert!(
        remarks[0].0 && remarks[0].1.contains("is not valid until 1975-01-01"),
        "{remarks:?}"
    );
    let remarks = load().remarks(now + Duration::from_secs(3_000 * 366 * 24 * 60 * 60));
    assert!(
        remarks[0].0 && remarks[0].1.contains("expired on 4096-01-01"),
        "{remarks:?}"
    );
}

#[test]
fn oversized_file_is_not_read_into_memory() {
    let (dir, ..) = files();
    let huge = dir.path().join("huge.pem");
    let file = std::fs::File::create(&huge).expect("created");
    file.set_len(1 << 30).expect("a sparse file");
    let error = TlsConfig::load(TlsFiles::default().ca(&huge)).expect_err("refused");
    assert!(
        error.to_string().contains("more than 1048576 bytes"),
        "{error}"
    );
}

#[test]
fn certificates_are_reported_but_keys_are_not() {
    let (_dir, cert, key) = files();
    let secret = std::fs::read_to_string(&key).expect("read");
    let config = TlsConfig::load(TlsFiles::default().identity(&cert, &key)).expect("loaded");
    let views = config.certificates();
    assert_eq!((views.len(), views[0].role), (1, CertificateRole::Own));
    assert_eq!(
        (&views[0].subject, &views[0].file),
        (&"a".to_owned(), &cert)
    );
    let line = secret.lines().nth(1).expect("a key");
    assert!(!format!("{config:?}").contains(line));
}

#[test]
fn every_certificate_of_a_chain_is_reported() {
    let (_dir, cert, key) = files();
    let issuer = SelfSigned::new(&[], Some("issuer")).pem;
    let chain = std::fs::read_to_string(&cert).expect("read") + &issuer;
    std::fs::write(&cert, chain).expect("written");

    let config = TlsConfig::load(TlsFiles::default().identity(&cert, &key)).expect("loaded");
    let views = config.certificates();
    assert_eq!((views.len(), &*views[1].subject), (2, "issuer"));
}

#[test]
fn changed_files_are_reloaded_once() {
    let (_dir, cert, key) = files();
    let config = TlsConfig::load(TlsFiles::default().identity(&cert, &key)).expect("loaded");
    let certificate = SelfSigned::new(&[], Some("b"));
    std::fs::write(&cert, certificate.pem).expect("written");
    config.look();
    assert_eq!(
        config.certificates()[0].subject,
        "a",
        "the key does not match yet"
    );
    std::fs::write(&key, certificate.key).expect("written");
    config.look();
    assert_eq!(config.certificates()[0].subject, "b");
}
