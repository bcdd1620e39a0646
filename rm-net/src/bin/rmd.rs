//! `rmd`, the lock server daemon.

use std::process::ExitCode;

fn main() -> ExitCode {
    rm_net::Daemon::new().run()
}
