//! Prepares a PEM file for the parser, which skips every line that it does not recognize.

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// The error for a certificate that is skipped or damaged. The parser's own error is never shown,
/// because it can quote a private key from the same file.
pub(crate) const UNREADABLE: &str = "a certificate cannot be read: each one needs the lines \
    -----BEGIN CERTIFICATE----- and -----END CERTIFICATE-----, without indentation, around its \
    complete Base64 text, in a file that is saved as UTF-8; convert another form with \
    'openssl x509 -in FILE -out NEW.pem'";

/// Removes byte order marks, and separates the sections of files that `cat` has joined.
///
/// # Errors
///
/// Fails if the parser would still skip a certificate that is not commented out.
pub(crate) fn normalize(bytes: &[u8]) -> Result<String, &'static str> {
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");

    let lines = || text.split(['\r', '\n']).filter(|it| !it.starts_with('#'));
    let count = |marker: &str| lines().filter(|line| line.starts_with(marker)).count();
    // A marker is also recognizable with zero bytes between its letters.
    let markers_in = |line: &str| line.replace('\0', "").matches("CERTIFICATE-----").count();
    let markers: usize = lines().map(markers_in).sum();

    let sections = count(BEGIN);
    if count(END) != sections || markers != 2 * sections {
        return Err(UNREADABLE);
    }
    Ok(text)
}
