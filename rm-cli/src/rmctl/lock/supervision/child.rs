//! Runs the command: passes signals and the terminal to it, and reports its exit status.

use std::ffi::OsString;

use rustix::process::Signal;

use super::guard::{ChildGuard, Release};
use super::outcome::CommandEnd;
use super::{ECHO, Keeper};
use crate::host::lease_watch::LeaseWatch;
use crate::io::exit::Failure;
use crate::io::output::Output;
use crate::rmctl::lock::acquire::Taken;

/// Runs the command to completion while `taken` is held. Fails only if the command never ran.
pub(crate) async fn run(
    taken: &Taken,
    watch: LeaseWatch,
    command: &[OsString],
    release: Release,
    keeper: &mut Keeper,
    output: Output,
) -> Result<CommandEnd, Failure> {
    let mut guard = ChildGuard::start(taken, watch, command, release, keeper, output)?;

    let status = loop {
        if let Some(status) = guard.status {
            break status;
        }
        match guard.next_signal().await {
            // The guard has just checked the locks, whose lease kept running during the stop.
            Some(Signal::CONT | ECHO) => guard.terminal.on_continue(),
            Some(Signal::CHILD) | None => {}
            Some(signal) => guard.forward(signal),
        }

        // The kernel does not stop an orphaned job, and then the command must not stay stopped
        // either. The echo arrives once the front runs, whether or not it has stopped.
        if guard.terminal.follow_stop() {
            guard.keeper.request_echo();
        }
        guard.search_for_daemons();
    };

    Ok(guard.finish(status, release).await)
}
