//! The shell client, which acquires its locks by running the real `rmctl`.
//!
//! Each acquire starts a new process with a new session, so shells also test short-lived clients.
//! The shell records the output of `rmctl hold` and all exit codes. `rmctl lock` runs this same
//! program as its command ([`run_command`]), and the command appends directly to the shell's
//! record.

use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::task::{Context, Waker};
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Turn, Worker, record_path, stop_requested};
use crate::locks::lock_name;
use crate::notifications::COMMAND_EXIT;
use crate::record::{Event, Mode, Recorder, now};
use crate::{heartbeat, process};

/// The arguments of the command that runs under `rmctl lock`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CommandArgs {
    /// The shell's record file, to which events are appended
    record: PathBuf,
    /// The number that identifies this acquire in the record
    op: u64,
    /// How long to run, in milliseconds
    run_ms: u64,
}

impl Worker {
    /// Holds a lock with `rmctl hold`, and records its output.
    pub(super) async fn rmctl_hold(&self, turn: Turn) {
        let mut rmctl = self.rmctl("hold", turn);
        let rmctl = rmctl.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = rmctl.spawn().expect("this program can be started");
        let mut stdin = child.stdin.take();
        let mut lines = BufReader::new(child.stdout.take().expect("piped above")).lines();
        // The planned end of the hold, while the lock is held. Until the lock is granted, `rmctl`
        // enforces the timeout.
        let mut until = None;
        // The time up to which the shell relied on the lock.
        let mut closed = None;
        loop {
            let done = async {
                tokio::select! {
                    () = sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {}
                    () = stop_requested(self.stopped.clone()) => {}
                }
            };
            let line = tokio::select! {
                line = lines.next_line() => line.expect("rmctl prints text"),
                () = done, if stdin.is_some() => {
                    let at = now();
                    if until.is_some() {
                        self.record(at, turn, Event::Finished);
                    }
                    closed = Some(at);
                    stdin = None;
                    continue;
                }
            };
            let Some(line) = line else { break };
            let json: serde_json::Value = serde_json::from_str(&line).expect("rmctl prints JSON");
            match json["event"].as_str() {
                // The shell gave up just before the grant, so it never relied on the lock.
                Some("held") if closed.is_some() => {
                    child.wait().await.expect("rmctl is a child");
                    return self.give_up(turn);
                }
                Some("held") => {
                    let token = json["locks"][0]["fence"].as_u64();
                    let token = token.expect("rmctl prints the token");
                    self.record(now(), turn, Event::Granted { token });
                    until = Some(Instant::now() + turn.hold);
                }
                Some("lost") => {
                    let cause = "Reported".to_owned();
                    self.record(now(), turn, Event::Lost { cause });
                    until = None;
                }
                Some("released") => {
                    let at = closed.expect("rmctl releases only when its input is closed");
                    self.record(at, turn, Event::Released);
                }
                _ => panic!("unexpected output of rmctl hold: {line}"),
            }
        }
        self.record_exit(turn, &mut child).await;
    }

    /// Runs a command under `rmctl lock`.
    pub(super) async fn rmctl_lock(&self, turn: Turn) {
        let mut rmctl = self.rmctl("lock", turn);
        rmctl.arg("--").arg(this_program()).arg("command");
        rmctl.arg(record_path(&self.shared.args));
        rmctl.args([turn.op.to_string(), turn.hold.as_millis().to_string()]);
        let child = rmctl.stdin(Stdio::null()).spawn();
        let mut child = child.expect("this program can be started");
        tokio::select! {
            () = self.record_exit(turn, &mut child) => {}
            () = stop_requested(self.stopped.clone()) => {
                // The exit code depends on when the signal arrives, so it is not recorded.
                process::send(&child, Signal::INT);
                child.wait().await.expect("rmctl is a child");
            }
        }
    }

    /// Builds the `rmctl` command for `turn`. The `rmctl` process is killed when the shell dies.
    fn rmctl(&self, subcommand: &str, turn: Turn) -> Command {
        let args = &self.shared.args;
        let mut command = Command::new(this_program());
        command.arg("tied").arg(&args.rmctl).kill_on_drop(true);
        command.args(["--json", "--insecure", "--endpoints"]);
        command.args([&args.endpoints.join(","), subcommand]);
        command.arg(match turn.mode {
            Mode::Read => "--shared",
            Mode::Write => "--exclusive",
        });
        command.arg(format!("--wait={}ms", turn.timeout.as_millis()));
        command.arg(lock_name(turn.lock));
        command
    }

    async fn record_exit(&self, turn: Turn, child: &mut Child) {
        let status = child.wait().await.expect("rmctl is a child");
        let code = status.code().or(status.signal().map(|signal| -signal));
        let code = code.expect("a process ends with a code or by a signal");
        self.record(now(), turn, Event::Exited { code });
    }
}

fn this_program() -> PathBuf {
    std::env::current_exe().expect("this program has a path")
}

/// Runs as the child command of `rmctl lock`, and records how long it was running.
pub(crate) async fn run_command(args: CommandArgs) -> Result<ExitCode, String> {
    // Every other command ignores SIGTERM, so that `rmctl` has to kill it.
    let ignored = (args.op % 2 == 1).then(|| signal(SignalKind::terminate()));
    let mut ignored = ignored.transpose().map_err(|error| error.to_string())?;
    let recorder = Recorder::open(&args.record);
    let recorder = recorder.map_err(|error| format!("cannot open {:?}: {error}", args.record))?;
    let token = std::env::var("RM_FENCE").ok();
    let token = token.and_then(|token| token.parse().ok());
    let token = token.ok_or("RM_FENCE does not contain a fencing token")?;
    recorder.write(now(), args.op, Event::Granted { token });
    let until = Instant::now() + Duration::from_millis(args.run_ms);
    while Instant::now() < until {
        sleep(heartbeat::INTERVAL).await;
        recorder.write(now(), args.op, Event::Running);

        let context = &mut Context::from_waker(Waker::noop());
        if (ignored.as_mut()).is_some_and(|signal| signal.poll_recv(context).is_ready()) {
            recorder.write(now(), args.op, Event::Signaled);
        }
    }
    recorder.write(now(), args.op, Event::Finished);
    Ok(ExitCode::from(COMMAND_EXIT))
}
