//! Reads hand-written text files, such as settings and access rules. An oversized file is assumed
//! to be the wrong file.

use std::fmt::Display;
use std::io::Read as _;
use std::path::Path;

use super::exit::{Exit, Failure};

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
/// # Errors
///
/// Fails if the file cannot be read, is not valid UTF-8 or is too large.
pub(crate) fn read(path: &Path, what: &str, hint: &str) -> Result<String, Failure> {
    let unreadable = |error: &dyn Display| {
        let error = format!("cannot read the {what} in {}: {error}", path.display());
        Failure::new(Exit::CONFIG, error).hint(hint)
    };
    let file = std::fs::File::open(path).map_err(|error| unreadable(&error))?;
    let mut bytes = Vec::new();
    let read = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
    if read.map_err(|error| unreadable(&error))? as u64 > FILE_BYTES_MAX {
        return Err(unreadable(&format_args!(
            "the file is larger than {FILE_BYTES_MAX} bytes"
        )));
    }
    String::from_utf8(bytes).map_err(|error| {
        let line = 1 + error.as_bytes()[..error.utf8_error().valid_up_to()]
            .iter()
            .filter(|byte| **byte == b'\n')
            .count();
        unreadable(&format_args!("line {line} is not valid UTF-8")).hint(
            "save the file as UTF-8: select the encoding in your editor, or use -Encoding \
             utf8 in PowerShell",
        )
    })
}
