//! A test helper for `rmctl lock` that increments the number in a file. Tests run it thousands of
//! times, and starting a shell instead would dominate their run time.
//!
//! The command reads the file and then atomically replaces it. The file is therefore always
//! complete, even if the command is killed, but a concurrent increment is lost. The fencing token
//! is stored with the number and must increase.

use std::path::Path;
use std::{fs, io};

use crate::io::exit::{Exit, Failure};

pub(crate) fn run(file: &Path) -> Result<Exit, Failure> {
    let fence = std::env::var("RM_FENCE").ok();
    let fence: Option<u64> = fence.and_then(|fence| fence.parse().ok());
    let fence = fence
        .ok_or_else(|| wrong("RM_FENCE contains no token; run this command under rmctl lock"))?;
    let text = fs::read_to_string(file).map_err(|error| unusable(&error))?;
    let (number, last) = parse(&text).ok_or_else(|| wrong("the file is torn"))?;
    if fence <= last {
        return Err(wrong(&format!("token {fence} came after token {last}")));
    }
    let new = file.with_extension(format!("{fence}"));
    let replaced = fs::write(&new, format!("{} {fence}\n", number + 1));
    let replaced = replaced.and_then(|()| fs::rename(&new, file));
    replaced.map_err(|error| unusable(&error))?;
    Ok(Exit::OK)
}

/// Parses the number and the fencing token that it was written with.
fn parse(text: &str) -> Option<(u64, u64)> {
    let (number, fence) = text.strip_suffix('\n')?.split_once(' ')?;
    Some((number.parse().ok()?, fence.parse().ok()?))
}

fn wrong(what: &str) -> Failure {
    Failure::new(Exit::VIOLATED, what)
}

fn unusable(error: &io::Error) -> Failure {
    Failure::system("cannot access the file", error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_file_is_detected() {
        assert_eq!(parse("7 3\n"), Some((7, 3)));
        for torn in ["", "7", "7 3", "7 \n", "x 3\n"] {
            assert_eq!(parse(torn), None, "{torn:?}");
        }
    }
}
