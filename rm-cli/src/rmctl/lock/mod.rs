//! `rmctl lock`: a command under locks, with the flags and the manners of `flock`.
//!
//! ```text
//! target    which locks, and which command: the arguments in the forms of flock
//! take      several locks, all or none
//! six_modes those of `--mode`
//! files     those of `--file`, which need no server
//! causes    why they are not had
//! exec      starts the command so that it dies when rmctl does
//! watchdog  kills what is left of the command when rmctl is gone
//! watch     when to warn, end or kill the command: a decision, without a clock
//! terminal  who has the terminal, so that Ctrl-C and Ctrl-Z mean the command
//! environment  the variables of the command
//! child     runs the command: signals, the lease, the exit code
//! ```

use std::env;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use rm_node::Client;
use rustix::process::Signal;

use crate::args::LockArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::io::signals::{ENDING, Signals};
use crate::remote::connect::connect_for;

pub(crate) mod acquire;
mod causes;
pub(crate) mod child;
pub(crate) mod environment;
mod exec;
mod files;
mod six_modes;
mod target;
mod terminal;
mod watchdog;

use self::acquire::Taken;
pub(crate) use self::exec::cannot_run;
use self::target::LockTarget;

/// What is passed on to the command, beside the signals that end.
pub(crate) const PASSED_ON: [Signal; 2] = [Signal::USR1, Signal::USR2];

/// Does what `rmctl lock` started this process for, if it did.
///
/// Such a process is known by its first argument, and reads no flags, variables or files of `rmctl`: all of that was good
/// when the lock was asked for, and what has changed since must not keep the command from running.
pub(crate) fn started_anew() -> Option<ExitCode> {
    let args: Vec<OsString> = env::args_os().skip(1).collect();
    let (is_json, done) = match args.first().and_then(|first| first.to_str())? {
        exec::EXEC => {
            let is_json = args.get(1).is_some_and(|form| form == "json");
            let number = |index: usize| args.get(index)?.to_str()?.parse().ok();
            let [parent, report] = [2, 3].map(|index| number(index).unwrap_or_default());
            let command = args.get(4..).unwrap_or_default();
            (is_json, Err(exec::run(parent, report, command)))
        }
        watchdog::WATCHDOG => (false, watchdog::run()),
        _ => return None,
    };
    Some(Output::new(is_json).finish("rmctl", done))
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &LockArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let wanted = [&ENDING[..], &PASSED_ON, &[Signal::CONT]].concat();
    let signals = Signals::listen(&wanted);
    let mut signals =
        signals.map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let target = LockTarget::of(args, env::var_os("SHELL").as_deref())?;
    if args.file {
        let taken = tokio::select! {
            taken = files::FileGuards::take(&target.names, args) => Taken::from(taken?),
            signal = until_ending(&mut signals) => return Ok(Exit::signalled(signal.as_raw())),
        };
        let command = &target.command;
        return child::run(
            &taken,
            Duration::ZERO,
            command,
            args.on_lost,
            &mut signals,
            output,
        )
        .await;
    }
    let client = tokio::select! {
        client = connect_for(endpoints, &args.wanted, output) => client?,
        signal = until_ending(&mut signals) => return Ok(Exit::signalled(signal.as_raw())),
    };
    let done = run_over(&client, endpoints, &target, args, &mut signals, output).await;
    // The locks go back at once, also where the command failed.
    client.close().await;
    done
}

async fn run_over(
    client: &Client,
    endpoints: &[String],
    target: &LockTarget,
    args: &LockArgs,
    signals: &mut Signals,
    output: Output,
) -> Result<Exit, Failure> {
    let taken: Taken = tokio::select! {
        taken = acquire::take(client, endpoints, &target.names, &args.wanted, output) => taken?,
        signal = until_ending(signals) => return Ok(Exit::signalled(signal.as_raw())),
    };
    // Where the connection just broke, what is left of the lease is all that is known of it.
    let lease = client.lease().or(taken.valid_for()).unwrap_or_default();
    child::run(
        &taken,
        lease,
        &target.command,
        args.on_lost,
        signals,
        output,
    )
    .await
}

/// The next signal that ends the wait for the locks.
pub(crate) async fn until_ending(signals: &mut Signals) -> Signal {
    loop {
        let signal = signals.next().await;
        if signal != Signal::CONT {
            return signal;
        }
    }
}
