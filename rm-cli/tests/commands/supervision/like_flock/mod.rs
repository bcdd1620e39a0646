//! Runs the same scripts under `flock(1)` and under `rmctl`, with and without a terminal.
//!
//! An outcome lists these events in alphabetical order, and then how the session's leader ended:
//!
//! ```text
//! done       the job has completed its cleanup
//! got NAME   the job has received a signal
//! next N     the caller has run its next step, after the status N
//! overlap    the lock was free while the job worked
//! ```

use std::thread;

use rm_test_support::cli::Daemon;
use rustix::process::Signal;

use self::runner::Step::{
    Await, AwaitExit, AwaitRequest, HangUp, SignalGroup, SignalJob, SignalLeader, Type,
};
use self::runner::{FLOCK, ScriptRun, Setting, Step, TOOLS};

mod runner;

const GUIDE: &str = include_str!("../../../../../docs/internals/supervision.md");

/// The number of rows that run concurrently.
const THREADS: usize = 8;

const TERMINAL: &[Setting] = &[Setting::Terminal];
const NO_TERMINAL: &[Setting] = &[Setting::NoTerminal];
const BOTH: &[Setting] = &[Setting::Terminal, Setting::NoTerminal];

const BASH: &str = "exec bash script";
const DASH: &str = "exec dash script";
/// A script whose parent leads the session, as under `ssh -t`.
const LOGIN: &str = "bash script; exit";
const PYTHON: &str = "exec python3 caller.py";
const PYTHON_WITH_HANDLER: &str = "exec python3 caller.py survive";
/// The locking program itself leads the session.
const DIRECT: &str = r#"eval "exec $SCRIPT""#;

const ANSWER: Step = Type("word\n");
const READY: Step = Await("ready");
const CTRL_C: &[Step] = &[ANSWER, READY, Type("\x03")];
const CTRL_C_WHILE_WAITING: &[Step] = &[READY, ANSWER, AwaitRequest, Type("\x03"), AwaitExit];
const HANGUP: &[Step] = &[ANSWER, READY, HangUp, AwaitExit];

const INTERRUPTED: &str = "done, got INT, signal 2";
const HUNG_UP: &str = "done, got HUP, signal 1";
const SUCCEEDED: &str = "next 0, exit 0";

/// Reads from the terminal in an orphaned process group. Gives up when it is resumed.
const ORPHANED_PROMPT: &str = r#"
    mkfifo start end; set -m
    prompt='trap "echo @waited >&2; exit" CONT; read word </dev/tty; echo @refused >&2'
    ( (: <start; $L dash -c "$prompt"; : >end) & )
    : >start; : <end"#;

const COUNT_SIGTERM: &str =
    r#"$L sh -c 'trap "echo @got TERM >&2" TERM; . ./idle; echo @done >&2'"#;
/// Succeeds if the caller has waited for a job that ends only after the locking program's notice.
const OUTLIVING_JOB: &str = r#"
    : >log; $L sh -c '(while [ -e log ] && [ ! -s log ]; do sleep 0.05; done; touch ended) &' 2>>log
    [ -e ended ]; status=$?; echo >>log; (exit $status)"#;
/// Starts a background job, and succeeds after Ctrl-C.
const BACKGROUND_JOB: &str = r#"
    trap : INT
    $L sh ask sh -c 'trap "" HUP; trap "echo trapped >&2; exit 0" INT; sh job 0 & wait'; :"#;

#[rustfmt::skip]
const ROWS: &[Row] = &[
    // The terminal sends no signal.
    row(BOTH, BASH, "$L sh job 7", &[], "done, next 7, exit 0"),
    row(BOTH, BASH, "$L $INNER sh job 7", &[], "done, next 7, exit 0"),
    row(BOTH, BASH, "$L sh -c 'exit 130'", &[], "next 130, exit 0"),
    row(BOTH, PYTHON, "$L sh job", &[READY, SignalJob(Signal::INT)],
        "done, got INT, next 130, exit 0"),
    row(BOTH, BASH, "trap : TERM; $L sh job", &[READY, SignalGroup(Signal::TERM)],
        "done, got TERM, next 143, exit 0"),

    // Ctrl-C and Ctrl-\ end the caller too.
    row(TERMINAL, BASH, "$L sh ask sh job", CTRL_C, INTERRUPTED),
    row(TERMINAL, DASH, "$L sh ask sh job", CTRL_C, INTERRUPTED),
    row(TERMINAL, PYTHON, "$L sh ask sh job", CTRL_C, INTERRUPTED),
    row(TERMINAL, BASH, "$L sh ask sh job 130", CTRL_C, INTERRUPTED),
    row(TERMINAL, BASH, "$L sh job >/dev/null", CTRL_C, INTERRUPTED),
    row(TERMINAL, BASH, "$L sh ask sh job </dev/null", CTRL_C, INTERRUPTED),
    row(TERMINAL, BASH, "$L $INNER sh ask sh job", CTRL_C, INTERRUPTED),
    row(TERMINAL, BASH, "$L bash -c '$INNER sh ask sh job; echo @inner >&2'", CTRL_C, INTERRUPTED),
    row(TERMINAL, BASH, "setsid -f $L sh job 0; read go; $L true", CTRL_C_WHILE_WAITING,
        "done, signal 2"),
    row(TERMINAL, BASH, "TRY=: setsid -f $NO_FORK sh job 0; read go; $NO_FORK true",
        CTRL_C_WHILE_WAITING, "done, signal 2"),
    row(TERMINAL, DASH, "$L sh ask sh job", &[ANSWER, READY, Type("\x1c")],
        "done, got QUIT, signal 3"),

    // The terminal closes.
    row(TERMINAL, LOGIN, "$L sh ask sh -c 'sh job; exit'", HANGUP, HUNG_UP),
    row(TERMINAL, LOGIN, "$L sh -c 'sh job; exit' </dev/null", HANGUP, HUNG_UP),
    row(TERMINAL, LOGIN, "$L $INNER sh ask sh -c 'sh job; exit'", HANGUP, HUNG_UP),
    // Only the job of an inner shell gets SIGHUP.
    row(TERMINAL, BASH, r#"$L sh ask dash -mc 'sh -c "nohup sh job 0; :"; :'"#,
        HANGUP, "done, signal 1"),
    row(TERMINAL, LOGIN, "nohup $L sh job 0", HANGUP, "done, signal 1"),
    row(TERMINAL, LOGIN,
        "trap '' HUP; $CLOSE sh ask sh -c '(. ./idle; echo @done >&2) & ! read go'",
        &[ANSWER, READY, HangUp, Await("@next")], "done, next 0, signal 1"),

    // The command asks for a password.
    row(TERMINAL, DASH, "$L sh ask true </dev/null", &[ANSWER], SUCCEEDED),
    row(TERMINAL, DASH, "set -m; : | $L sh ask true | cat", &[ANSWER], SUCCEEDED),
    row(TERMINAL, DASH, "$L $INNER sh ask true </dev/null", &[ANSWER], SUCCEEDED),
    row(TERMINAL, DASH, "set -m; $L sh ask true </dev/null &
        until jobs >list; grep -q Stopped list; do sleep 0.05; done; fg", &[ANSWER], SUCCEEDED),

    // A background job keeps the lock.
    row(NO_TERMINAL, DASH, "$L sh -c 'nohup sh job 0 &'", &[READY], "done, next 0, exit 0"),
    row(TERMINAL, DASH, BACKGROUND_JOB, &[ANSWER, READY, Type("\x03"), Await("trapped")],
        "done, next 0, exit 0"),

    // Only `rmctl` can renew the lease.
    row(NO_TERMINAL, DASH, OUTLIVING_JOB, &[], "next 1, exit 0")
        .differs(SUCCEEDED, "`rmctl` waits for background jobs before it exits."),
    // A lost lock must stop the command but not the caller, so they are in different groups.
    row(BOTH, DASH, "$L sh -c '[ ! -t 0 ] || stty echo; kill -INT 0'", &[], "signal 2")
        .differs("next 130, exit 0", "`kill 0` in the command spares the caller."),
    // Only the caller's group gets the signal, and the lease then limits the command.
    row(TERMINAL, DASH, "set -m; $L sh job 0 >/dev/null; echo stopped >&2; sh idle; fg",
        &[READY, Type("\x1a"), Await("stopped")], "done, got TSTP, next 0, exit 0")
        .differs("done, next 0, exit 0",
            "Ctrl-Z can miss a command whose input or output is redirected."),
    // A terminal has only one foreground group.
    row(TERMINAL, DASH, "$L sh ask yes | (read line; stty echo 3<&0 </dev/tty)", &[ANSWER],
        SUCCEEDED)
        .differs("next 1, exit 0",
            "Once the command has used the terminal, other programs of its script or pipeline \
             cannot prompt until the command ends."),
    // The command's own group is not orphaned, so the kernel stops it instead of failing the read.
    row(TERMINAL, DASH, ORPHANED_PROMPT, &[], "next 0, refused, exit 0")
        .differs("next 0, waited, exit 0",
            "A prompt in an orphaned background job waits, and keeps the lock."),
    // An immediate relay would make a caller such as Python kill `rmctl` during the cleanup.
    row(TERMINAL, BASH, "$L sh ask sh job 1", CTRL_C, INTERRUPTED)
        .differs("done, got INT, next 1, exit 0",
            "If the command handles Ctrl-C or a hangup, the caller can continue unless the status \
             is 128 + n."),
    // The command does not hold the lock itself, so `rmctl` must outlive it.
    row(NO_TERMINAL, DIRECT, "$L sh job", &[READY, SignalLeader(Signal::TERM)], "done, signal 15")
        .differs("done, got TERM, exit 143", "`rmctl` forwards HUP, INT, QUIT, TERM, USR1 and USR2."),
    // For the same reason, the command must not outlive `rmctl`.
    row(NO_TERMINAL, DIRECT, "$L sh job 0", &[READY, SignalLeader(Signal::KILL)], "done, signal 9")
        .differs("signal 9", "Killing `rmctl` kills the command."),
    // A process cannot know which other processes were signaled.
    row(NO_TERMINAL, DIRECT, COUNT_SIGTERM,
        &[READY, SignalJob(Signal::TERM), Await("@got"), SignalLeader(Signal::TERM)],
        "done, got TERM, signal 15")
        .differs("done, got TERM, got TERM, exit 0",
            "A signal to both `rmctl` and the command arrives twice, unless systemd sends it."),
    // Such a job would otherwise keep the lock indefinitely.
    row(TERMINAL, LOGIN, "$L sh ask setsid -fw sh job 0", HANGUP, "done, signal 1")
        .differs(HUNG_UP, "An interruption also reaches descendants in other process groups."),
    // Programs rely on the documented exit code.
    row(TERMINAL, PYTHON_WITH_HANDLER, "$L sh ask sh job", CTRL_C, "done, got INT, next -2, exit 0")
        .differs("done, got INT, next 130, exit 0",
            "After Ctrl-C, callers other than shells see the exit code 130."),
    // So do scripts that run as services.
    row(NO_TERMINAL, BASH, "$L sh job", &[READY, SignalGroup(Signal::INT)], INTERRUPTED)
        .differs("done, got INT, next 130, exit 0",
            "Without a terminal, a Bash script continues after SIGINT."),
];

struct Row {
    settings: &'static [Setting],
    /// The shell command that leads the session.
    caller: &'static str,
    script: &'static str,
    steps: &'static [Step],
    with_flock: &'static str,
    with_rmctl: &'static str,
    /// The guide's sentence about the difference between the two outcomes.
    difference: Option<&'static str>,
}

const fn row(
    settings: &'static [Setting],
    caller: &'static str,
    script: &'static str,
    steps: &'static [Step],
    outcome: &'static str,
) -> Row {
    Row {
        settings,
        caller,
        script,
        steps,
        with_flock: outcome,
        with_rmctl: outcome,
        difference: None,
    }
}

impl Row {
    const fn differs(self, with_rmctl: &'static str, sentence: &'static str) -> Self {
        Self {
            with_rmctl,
            difference: Some(sentence),
            ..self
        }
    }

    /// Runs the row in each setting with each tool. Returns the number of failures.
    fn count_failures(&self, server: &Daemon) -> usize {
        let mut failures = 0;
        for &setting in self.settings {
            for tool in TOOLS {
                let expected = if tool == FLOCK {
                    self.with_flock
                } else {
                    self.with_rmctl
                };
                let check = || {
                    let mut run = ScriptRun::start(server, tool, setting, self.caller, self.script);
                    self.steps.iter().for_each(|step| run.perform(*step));
                    assert_eq!(run.finish(expected), expected);
                };

                // The thread's name identifies the run in the message of any panic.
                let name = format!("{}: {} ({setting:?}, {tool:?})", self.caller, self.script);
                let result = thread::scope(|scope| {
                    let named = thread::Builder::new().name(name);
                    named.spawn_scoped(scope, check).expect("a thread").join()
                });
                failures += usize::from(result.is_err());
            }
        }
        failures
    }
}

#[test]
fn rmctl_behaves_like_flock_except_for_the_listed_differences() {
    let server = &Daemon::start();
    thread::scope(|scope| {
        for first in 0..THREADS {
            scope.spawn(move || {
                let rows = ROWS.iter().skip(first).step_by(THREADS);
                let failures: usize = rows.map(|row| row.count_failures(server)).sum();
                assert_eq!(failures, 0);
            });
        }
    });
}

#[test]
fn the_guide_lists_the_same_differences() {
    let (_, section) = GUIDE.split_once("## Differences from `flock`").unwrap();
    let list = section
        .split("\n\n")
        .find_map(|paragraph| paragraph.strip_prefix("- "));
    let listed: Vec<_> = list.unwrap().split("\n- ").collect();
    let tested: Vec<_> = ROWS.iter().filter_map(|row| row.difference).collect();
    assert_eq!(listed, tested);
}
