//! The `rmd` lock server.

use std::process::ExitCode;

fn main() -> ExitCode {
    rm_cli::Daemon::new().run()
}
