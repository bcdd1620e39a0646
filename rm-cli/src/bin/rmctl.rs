//! The `rmctl` command-line tool: locks for shell scripts, server inspection, a benchmark and a
//! demo.

use std::process::ExitCode;

fn main() -> ExitCode {
    rm_cli::rmctl()
}
