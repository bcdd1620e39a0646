//! `rmctl`, the command-line tool that takes locks from a shell, inspects servers, and runs a
//! benchmark and a demo.

use std::process::ExitCode;

fn main() -> ExitCode {
    rm_net::cli::rmctl()
}
