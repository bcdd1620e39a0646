//! `rmctl lock`: runs a command while holding locks, with the options and behavior of `flock`.
//!
//! ```text
//! target         parses the lock names and the command, in the forms that flock accepts
//! selection      resolves `--type` and `--mode`
//! acquire        acquires several locks, all or none
//! in_turn        locks of other types than rw-lock, for `--type` and `--mode`
//! files          file locks, for `--file`, which need no server
//! descriptor     file locks on an inherited descriptor, without a command
//! causes         explains why a lock is not granted
//! exec           starts the command so that it dies when rmctl does
//! process_table  reads the system's processes from /proc
//! lineage        makes the command's orphans recognizable
//! sessions       distinguishes the command's jobs in other sessions from daemons
//! descendants    finds and signals the command's descendants, and proves that they are dead
//! watchdog       stops the command when rmctl is gone or suspended
//! terminal       hands the terminal to the command, so that it receives Ctrl-C and Ctrl-Z
//! environment    sets the command's environment variables
//! supervision    listens for signals before the command starts
//! guard          starts the command, and stops it and its descendants
//! child          supervises the command: signals, the lease and the exit code
//! ```

use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use rm_node::Client;
use rustix::process::Signal;

use self::selection::Selection;
use crate::args::LockArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::inherited;
use crate::io::output::{Output, duration, readable};
use crate::io::runtime::one_thread;
use crate::io::signals::Signals;
use crate::remote::connect::{SessionOptions, disconnect};
use crate::remote::old_servers;
use crate::remote::wait_limit::CommandWait;

pub(crate) mod acquire;
mod causes;
pub(crate) mod child;
mod descendants;
mod descriptor;
pub(crate) mod environment;
mod exec;
mod files;
mod guard;
mod in_turn;
mod lineage;
mod process_table;
pub(super) mod selection;
mod sessions;
pub(crate) mod supervision;
mod target;
mod terminal;
mod watchdog;

use self::acquire::Taken;
use self::child::CommandEnd;
pub(crate) use self::exec::cannot_run;
use self::guard::EndCause;
use self::supervision::{Supervision, is_stop_request};
use self::target::LockTarget;

/// Runs this process as a helper of `rmctl lock`, if it was started as one. Returns `None`
/// otherwise.
///
/// A helper process is recognized by its first argument. It reads none of `rmctl`'s flags,
/// environment variables or files. These settings were valid when the lock was requested, and later
/// changes to them must not prevent the command from running.
pub(crate) fn run_if_reexecuted() -> Option<ExitCode> {
    let args: Vec<OsString> = env::args_os().skip(1).collect();
    let (is_json, done) = match args.first().and_then(|first| first.to_str())? {
        exec::EXEC => {
            let is_json = args.get(1).is_some_and(|form| form == "json");
            let number = |index: usize| args.get(index)?.to_str()?.parse().ok();
            let [parent, report] = [2, 3].map(|index| number(index).unwrap_or_default());
            let command = args.get(4..).unwrap_or_default();
            (is_json, Err(exec::run(parent, report, command)))
        }
        process_table::WATCHDOG => (false, watchdog::run()),
        _ => return None,
    };
    Some(Output::new(is_json).finish("rmctl", done))
}

pub(crate) fn run(endpoints: &[String], args: &LockArgs, output: Output) -> Result<Exit, Failure> {
    let done = if args.is_for_descriptor() {
        run_for_descriptor(args, output)
    } else {
        let target = LockTarget::of(args, env::var_os("SHELL").as_deref())?;
        if args.file {
            one_thread()?.block_on(run_with_files(&target, args, output))
        } else {
            let command = run_with_server(endpoints, &target, args, output);
            let feature = args.wanted.newer_flag();
            one_thread()?.block_on(old_servers::explain(endpoints, feature, command))
        }
    };
    match done {
        Err(failure) if args.quiet && failure.is_conflict => Ok(failure.exit),
        done => done,
    }
}

fn run_for_descriptor(args: &LockArgs, output: Output) -> Result<Exit, Failure> {
    let started = Instant::now();
    descriptor::apply(args)?;
    if !args.files.unlock {
        report_grant(args, started, &[], output);
    }
    Ok(Exit::OK)
}

async fn run_with_files(
    target: &LockTarget,
    args: &LockArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let mut supervision = Supervision::new()?;
    let started = Instant::now();
    let files = tokio::select! {
        files = files::FileGuards::take(&target.names, args) => files?,
        signal = wait_for_termination(&mut supervision.signals) => return Ok(Exit::signaled(signal.as_raw())),
    };
    let (taken, command) = (Taken::from(files.share()), &target.command);
    report_grant(args, started, command, output);
    // With `--close`, only `rmctl` holds the locks, so it has to keep running.
    if args.no_fork && !args.close {
        let mut program = Command::new(&command[0]);
        environment::export(&taken, program.args(&command[1..]));
        inherited::pass_all(&mut program);
        return Err(cannot_run(&command[0], &program.exec()));
    }
    let done = child::run(
        &taken,
        Duration::ZERO,
        command,
        args.on_lost,
        &mut supervision,
        output,
    )
    .await;
    if !args.quiet {
        files.report_replaced(output);
    }
    Ok(done?.exit)
}

/// Prints the messages of `--verbose` for locks that were requested at `started`.
fn report_grant(args: &LockArgs, started: Instant, command: &[OsString], output: Output) {
    if !args.verbose {
        return;
    }
    output.notice(
        "rmctl",
        &format!("locked after {}", duration(started.elapsed())),
    );
    if let Some(program) = command.first() {
        output.notice(
            "rmctl",
            &format!("running '{}'", readable(program.as_encoded_bytes())),
        );
    }
}

async fn run_with_server(
    endpoints: &[String],
    target: &LockTarget,
    args: &LockArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let names = target.keys()?;
    let mut supervision = Supervision::new()?;
    let progress = if args.quiet { output.quiet() } else { output };
    let limit = CommandWait::of(&args.wanted);
    let selection = tokio::select! {
        selection = Selection::of(endpoints, &args.wanted, limit) => selection?,
        signal = wait_for_termination(&mut supervision.signals) => return Ok(Exit::signaled(signal.as_raw())),
    };
    let names = selection.keys(names)?;
    let session = SessionOptions {
        name: None,
        declared: selection.declared(),
        prefetch: selection.prefetch(&names),
        lease: args.wanted.session.lease,
        reclaim: supervision
            .watchdog
            .offer_proof(endpoints, &args.wanted.session),
    };
    let client = tokio::select! {
        client = session.connect(endpoints, limit, progress) => client?,
        signal = wait_for_termination(&mut supervision.signals) => return Ok(Exit::signaled(signal.as_raw())),
    };
    let taking = acquire::take(
        &client,
        endpoints,
        &names,
        (selection, &args.wanted),
        limit,
        progress,
    );
    let done = run_over(&client, taking, target, args, &mut supervision, output).await;

    // Return the locks immediately, even if the command failed.
    let cause = done.as_ref().map(|end| end.cause);
    let is_aborted = matches!(cause, Err(_) | Ok(EndCause::Interrupted(_)));
    disconnect(&client, is_aborted).await;
    Ok(done?.exit)
}

async fn run_over(
    client: &Client,
    taking: impl Future<Output = Result<Taken, Failure>>,
    target: &LockTarget,
    args: &LockArgs,
    supervision: &mut Supervision,
    output: Output,
) -> Result<CommandEnd, Failure> {
    let started = Instant::now();
    let taken: Taken = tokio::select! {
        taken = taking => taken?,
        signal = wait_for_termination(&mut supervision.signals) => {
            return Ok(CommandEnd::before_start(signal));
        }
    };
    report_grant(args, started, &target.command, output);
    // If the connection has just broken, the lease duration is unknown, so use the remaining lease
    // time instead.
    let lease = client.lease().or(taken.valid_for()).unwrap_or_default();
    let granted = Instant::now();
    let end = child::run(
        &taken,
        lease,
        &target.command,
        args.on_lost,
        supervision,
        output,
    )
    .await?;
    let left = args
        .min_hold
        .unwrap_or_default()
        .saturating_sub(granted.elapsed());
    let keeps_holding = match end.cause {
        EndCause::Finished => true,
        EndCause::Interrupted(signal) => !is_stop_request(signal),
        EndCause::Lost => false,
    };
    if keeps_holding && !left.is_zero() {
        tokio::select! {
            () = tokio::time::sleep(left) => {}
            () = async { while !is_stop_request(supervision.signals.next().await) {} } => {
                output.notice("rmctl", "a signal has ended --min-hold");
            }
            reason = taken.lost() => {
                output.notice("rmctl", &format!("the command has ended, but before --min-hold, {reason}"));
            }
        }
    }
    Ok(end)
}

/// Waits for a signal that aborts the wait for the locks. Ignores `SIGCONT`.
pub(crate) async fn wait_for_termination(signals: &mut Signals) -> Signal {
    loop {
        let signal = signals.next().await;
        if signal != Signal::CONT {
            return signal;
        }
    }
}
