//! A server with a custom resource type: `rmd` plus train seats.

mod seats;

use std::process::ExitCode;

use seats::Train;

fn main() -> ExitCode {
    rm_net::Daemon::new().register(Train { seats: 40 }).run()
}
