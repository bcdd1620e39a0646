//! Crosses the kinds of jobs and daemons with each way in which a command can end, and with each
//! state that `rmctl` can inherit.
//!
//! One run of `rmctl` starts all kinds together. Each process prints its kind and its ID.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{ChildGuard, Lines, program};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::descendants::{is_alive, revoke, signal};
use super::killed::{is_granted, local_server};
use super::terminal::open_terminal;

/// A program that prints `$0` and its process ID.
const PLAIN: &str = r#"echo "$0 $$" >&2; exec sleep 600"#;
/// Like [`PLAIN`], but it ignores SIGINT as a background job does.
const DEAF: &str = r#"trap '' INT; echo "$0 $$" >&2; exec sleep 600"#;

/// The shell scripts whose job must be dead before the next grant.
const JOBS: [(&str, &str); 12] = [
    ("child", r#"sh -c "$PLAIN" $0; true"#),
    ("group", r#"timeout 600 sh -c "$PLAIN" $0; true"#),
    ("orphan", r#"(timeout 600 sh -c "$PLAIN" $0 &); sleep 600"#),
    ("awaited", r#"setsid -fw sh -c "$PLAIN" $0; true"#),
    ("wait", r#"setsid sh -c "$PLAIN" $0 & wait"#),
    ("wait-all", r#"sleep 600 & setsid sh -c "$PLAIN" $0 & wait"#),
    (
        "wait-handler",
        r#"setsid sh -c "$PLAIN" $0 & timeout 600 sleep 600 & wait"#,
    ),
    (
        "wait-logged",
        r#"exec > >(cat); setsid sh -c "$PLAIN" $0 & wait"#,
    ),
    ("pipeline", r#"setsid sh -c "$DEAF" $0 </dev/null | cat"#),
    ("captured", r#"text=$(setsid sh -c "$DEAF" $0); true"#),
    (
        "awaited-orphan",
        r#"setsid -fw sh -c '(sh -c "$PLAIN" $0 &); sleep 600' $0; true"#,
    ),
    (
        "nested",
        r#""$RMCTL" lock $0 -- setsid -fw sh -c "$PLAIN" $0 </dev/null; true"#,
    ),
];

/// The shell scripts whose daemon must survive. Each daemon leads its session.
const DAEMONS: [(&str, &str); 2] = [
    ("forked", r#"setsid -f sh -c "$PLAIN" $0"#),
    (
        "nested-daemon",
        r#""$RMCTL" lock --verbose $0 -- sh -c 'setsid -f sh -c "$PLAIN" $0; sleep 600' $0 </dev/null"#,
    ),
];

/// The scripts whose job is a daemon only if the shell does not ignore SIGINT itself.
const BACKGROUND: [(&str, &str); 2] = [
    ("busy", r#"setsid sh -c "$PLAIN" $0 & sleep 600; true"#),
    ("reading", r#"setsid sh -c "$PLAIN" $0 & text=$(sleep 600)"#),
];

/// The state that `rmctl` inherits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    Terminal,
    NullInput,
    Pipe,
    IgnoredSigint,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Revocation,
    Sigterm,
    CtrlC,
    KillRmctl,
    KillJob,
    KillKeeper,
}

/// A run of `rmctl lock x`.
struct Trial {
    rmctl: ChildGuard,
    /// Standard error of all processes.
    lines: Lines,
    keys: Option<File>,
    /// The ID of each process that has announced itself.
    ids: BTreeMap<String, String>,
    /// The number of `rmctl` calls that have recognized each daemon.
    recognitions: BTreeMap<String, usize>,
}

impl Trial {
    /// Starts a command that runs the scripts in `early` now, and those in `late` once the
    /// process `gate` has ended.
    fn start(
        server: &Daemon,
        caller: Caller,
        early: &[(&str, &str)],
        late: &[(&str, &str)],
    ) -> Self {
        // The scripts run concurrently, but must see SIGINT as the command has inherited it.
        let restore = match caller {
            Caller::IgnoredSigint => "",
            Caller::Terminal | Caller::NullInput | Caller::Pipe => "env --default-signal=INT,QUIT",
        };
        let launch = |scripts: &[(&str, &str)], prefix: &str| -> String {
            let names = scripts.iter().map(|(name, _)| (name, variable_of(name)));
            names
                .map(|(name, script)| {
                    format!(r#"{restore} bash -c "${script}" {prefix}{name} <&3 & "#)
                })
                .collect()
        };
        let script = format!(
            r#"exec 3<&0; {} (sh -c "$PLAIN" gate; {} wait) &
            echo keeper $PPID >&2; exec sh -c "$PLAIN" command"#,
            launch(early, ""),
            launch(late, "late-"),
        );

        let (errors, error_pipe) = std::io::pipe().expect("a pipe");
        let mut command = program("env");
        let mut keys = None;
        match caller {
            Caller::Terminal => {
                let (user, terminal) = open_terminal();
                keys = Some(user);
                command.args(["setsid", "--ctty"]);
                command.stdout(terminal.try_clone().expect("cloned"));
                command.stdin(terminal)
            }
            Caller::NullInput => command.process_group(0).stdin(Stdio::null()),
            Caller::Pipe => command.process_group(0).stdin(Stdio::piped()),
            Caller::IgnoredSigint => {
                command.arg("--ignore-signal=INT,QUIT");
                command.process_group(0).stdin(Stdio::piped())
            }
        };
        command.args([
            &RMCTL,
            "lock",
            "--verbose",
            "x",
            "--",
            "bash",
            "-c",
            &script,
        ]);
        command.envs([("PLAIN", PLAIN), ("DEAF", DEAF), ("RMCTL", &RMCTL)]);
        command.env("RM_ENDPOINTS", &server.address);
        for (name, script) in early.iter().chain(late) {
            command.env(variable_of(name), script);
        }

        Self {
            rmctl: ChildGuard::spawn(command.stderr(error_pipe)).expect("started"),
            lines: Lines::of(errors),
            keys,
            ids: BTreeMap::new(),
            recognitions: BTreeMap::new(),
        }
    }

    /// Reads standard error until `condition` holds.
    #[allow(clippy::print_stdout, reason = "explains a failure")]
    fn read_until(&mut self, condition: impl Fn(&Self) -> bool) {
        while !condition(self) {
            let line = self.lines.next().expect("the command is running");
            // The test harness shows this output after a failure.
            println!("{}: {line}", self.rmctl.id());
            match line.split(' ').collect::<Vec<_>>()[..] {
                [name, id] => drop(self.ids.insert(name.into(), id.into())),
                ["rmctl:", "session", id, ..] => {
                    *self.recognitions.entry(id.into()).or_default() += 1
                }
                _ => {}
            }
        }
    }

    fn is_recognized(&self, name: &str) -> bool {
        let calls = if name.starts_with("nested") { 2 } else { 1 };
        let id = self.ids.get(name);
        id.and_then(|id| self.recognitions.get(id)) == Some(&calls)
    }

    fn end(&mut self, server: &Daemon, ending: Ending) {
        let job = Pid::from_child(&self.rmctl);
        match (ending, &mut self.keys) {
            (Ending::Revocation, _) => revoke(server),
            (Ending::Sigterm, _) => self.rmctl.signal(Signal::TERM),
            (Ending::CtrlC, Some(keys)) => keys.write_all(b"\x03").expect("typed"),
            (Ending::CtrlC, None) => kill_process_group(job, Signal::INT).expect("sent"),
            (Ending::KillRmctl, _) => self.rmctl.signal(Signal::KILL),
            (Ending::KillJob, _) => kill_process_group(job, Signal::KILL).expect("sent"),
            (Ending::KillKeeper, _) => signal(&self.ids["keeper"], Signal::KILL),
        }

        match ending {
            // The next holder does not wait for a revoked lock.
            Ending::Revocation => assert_eq!(self.rmctl.wait().expect("ended").code(), Some(113)),
            // The jobs that ignore SIGINT keep the lock until a second signal kills them.
            Ending::CtrlC => {
                assert!(self.lines.find("keeping the lock").is_some());
                assert!(!is_granted(server, "0", &[]));
                while self.rmctl.try_wait().expect("a child").is_none() {
                    self.rmctl.signal(Signal::INT);
                    is_granted(server, "0.1", &[]);
                }
            }
            Ending::Sigterm | Ending::KillRmctl | Ending::KillJob | Ending::KillKeeper => {}
        }
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        for id in self.ids.values().filter(|id| is_alive(id)) {
            let id = id.parse().ok().and_then(Pid::from_raw);
            let _ = id.map(|id| kill_process(id, Signal::KILL));
        }
    }
}

/// Returns the environment variable that holds the script `name`.
fn variable_of(name: &str) -> String {
    format!("SCRIPT_{}", name.replace('-', "_"))
}

fn assert_only_daemons_survive(caller: Caller, ending: Ending) {
    let (server, _dir) = local_server();
    let early = [&JOBS[..], &DAEMONS, &BACKGROUND].concat();
    let mut daemons = DAEMONS.map(|(name, _)| name).to_vec();
    if caller != Caller::IgnoredSigint {
        daemons.extend(BACKGROUND.map(|(name, _)| name));
    }

    // The walks that recognize the daemons also see the early jobs.
    let mut trial = Trial::start(&server, caller, &early, &JOBS);
    let announced = early.len() + ["keeper", "command", "gate"].len();
    trial.read_until(|trial| trial.ids.len() == announced);
    trial.read_until(|trial| daemons.iter().all(|name| trial.is_recognized(name)));

    // The late jobs have only just started when the command ends.
    signal(&trial.ids["gate"], Signal::TERM);
    trial.read_until(|trial| trial.ids.len() == announced + JOBS.len());
    trial.end(&server, ending);
    assert!(is_granted(&server, "20", &[]), "{caller:?}, {ending:?}");

    let processes = trial.ids.iter().filter(|(name, _)| *name != "keeper");
    let survivors = processes.filter(|(_, id)| is_alive(id));
    let survivors: Vec<&str> = survivors.map(|(name, _)| name.as_str()).collect();
    daemons.sort_unstable();
    assert_eq!(survivors, daemons, "{caller:?}, {ending:?}");
}

#[test]
fn every_ending_stops_all_jobs_before_the_next_grant_and_spares_the_daemons() {
    let callers = [
        Caller::Terminal,
        Caller::NullInput,
        Caller::Pipe,
        Caller::IgnoredSigint,
    ];
    let endings = [
        Ending::Revocation,
        Ending::Sigterm,
        Ending::CtrlC,
        Ending::KillRmctl,
        Ending::KillJob,
        Ending::KillKeeper,
    ];
    std::thread::scope(|scope| {
        for caller in callers {
            // An ignored signal ends nothing.
            let is_possible =
                move |ending: &Ending| (caller, *ending) != (Caller::IgnoredSigint, Ending::CtrlC);
            scope.spawn(move || {
                for ending in endings.into_iter().filter(is_possible) {
                    assert_only_daemons_survive(caller, ending);
                }
            });
        }
    });
}
