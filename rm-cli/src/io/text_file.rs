//! Reads hand-written text files, such as settings and access rules. An oversized file is assumed
//! to be the wrong file.

use std::fmt::Display;
use std::io::{ErrorKind, Read as _};
use std::path::Path;

use super::exit::Failure;

/// Maximum size of a text file, in bytes.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the 1-based line number of the byte offset `at`.
pub(crate) fn line_of(text: &str, at: usize) -> usize {
    let before = text.as_bytes().iter().take(at);
    1 + before.filter(|byte| **byte == b'\n').count()
}

/// Reads the whole file. In error messages, `what` describes the contents and `hint` explains how
/// to specify another file.
///
/// The text keeps its byte order mark and its line endings. The TOML parser accepts both.
///
/// # Errors
///
/// Fails if the file cannot be read, is not valid UTF-8 or is too large.
pub(crate) fn read(path: &Path, what: &str, hint: &str) -> Result<String, Failure> {
    let unreadable = |error: &dyn Display| {
        let error = format!("cannot read the {what} in {}: {error}", path.display());
        Failure::config(error).hint(hint)
    };
    let file = std::fs::File::open(path).map_err(|error| unreadable(&error))?;
    let (mut file, mut text) = (file.take(FILE_BYTES_MAX + 1), String::new());
    match file.read_to_string(&mut text) {
        // The limit can split a character, so the size is checked first.
        _ if file.limit() == 0 => Err(unreadable(&format_args!(
            "the file is larger than {FILE_BYTES_MAX} bytes"
        ))),
        Ok(_) => Ok(text),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            Err(unreadable(&error).hint("save the file as UTF-8"))
        }
        Err(error) => Err(unreadable(&error)),
    }
}

/// Returns a failure for a mistake at the byte offset `at` of `text`, which was read from `path`.
pub(crate) fn mistake(path: &Path, text: &str, at: usize, error: &dyn Display) -> Failure {
    let (path, line) = (path.display(), line_of(text, at));
    Failure::config(format_args!("{path}:{line}: {error}"))
}
