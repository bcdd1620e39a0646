//! Increments the number in a file. Tests run this program thousands of times under `rmctl lock`,
//! and starting a shell instead would dominate their run time.
//!
//! The program reads the file and then atomically replaces it. The file is therefore always
//! complete, even if the program is killed, but a concurrent increment is lost. The fencing token
//! is stored with the number and must increase.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let file = PathBuf::from(env::args_os().nth(1).ok_or("usage: increment FILE")?);
    let fence = env::var("RM_FENCE").ok();
    let fence: Option<u64> = fence.and_then(|fence| fence.parse().ok());
    let fence = fence.ok_or("RM_FENCE contains no token; run this command under rmctl lock")?;

    let (number, last) = parse(&fs::read_to_string(&file)?).ok_or("the file is torn")?;
    if fence <= last {
        return Err(format!("token {fence} came after token {last}").into());
    }

    let new = file.with_extension(format!("{fence}"));
    fs::write(&new, format!("{} {fence}\n", number + 1))?;
    Ok(fs::rename(&new, &file)?)
}

/// Parses the number and the fencing token that it was written with.
fn parse(text: &str) -> Option<(u64, u64)> {
    let (number, fence) = text.strip_suffix('\n')?.split_once(' ')?;
    Some((number.parse().ok()?, fence.parse().ok()?))
}
