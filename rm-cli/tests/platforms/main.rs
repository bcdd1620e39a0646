//! Tests of Windows clients, of Arm programs and of the container image.

use std::env;
use std::path::PathBuf;

mod image;
mod qemu;
mod wine;

/// Returns the directory that the step has prepared: the programs for another platform, or the
/// files of a base image.
fn prepared() -> PathBuf {
    let dir = env::var_os("PLATFORM_FILES");
    dir.expect("run these tests with `cargo xtask long platforms`")
        .into()
}

fn token(text: &str) -> u64 {
    text.trim().parse().expect("a fencing token")
}
