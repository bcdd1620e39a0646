//! Tests of the signals of a service manager, whose part the test process plays.

use std::io::Write as _;

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{Running, program};
use rustix::process::Signal;

use super::descendants::{parent_of, signal};
use super::sessions::is_permitted;

/// Prints its process ID in `/proc`, and then the name of each signal. SIGUSR2 ends it.
const JOB: &str = r#"
import os, signal
awaited = [signal.SIGHUP, signal.SIGUSR2, signal.SIGTERM]
signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
print(os.readlink("/proc/self"), flush=True)
while (got := signal.sigwait(awaited)) != signal.SIGUSR2:
    print(got.name, flush=True)
while pending := signal.sigtimedwait(awaited, 0):
    print(signal.Signals(pending.si_signo).name)
"#;

const PLAIN: &str = r#"exec "$RMCTL" lock x -- python3 -c "$JOB""#;

/// A service that runs [`JOB`].
struct Service {
    main: Running,
    /// The job and its ancestors in the service, parents first.
    processes: Vec<String>,
    _server: Daemon,
}

impl Service {
    fn start(script: &str) -> Self {
        let server = Daemon::start();
        let mut shell = program("bash");
        shell.args(["-c", script]).env("INVOCATION_ID", "test");
        shell.envs([
            ("RM_ENDPOINTS", &*server.address),
            ("RMCTL", &RMCTL),
            ("JOB", JOB),
        ]);
        let main = Running::start(shell);

        let job = main.lines.next().expect("the job starts");
        let manager = std::process::id().to_string();
        let mut processes: Vec<_> = std::iter::successors(Some(job), |id| {
            Some(parent_of(id)).filter(|parent| *parent != manager)
        })
        .collect();
        processes.reverse();
        Self {
            main,
            processes,
            _server: server,
        }
    }

    /// Asserts that the job gets one signal called `name`.
    #[track_caller]
    fn assert_gets_one(mut self, name: &str) {
        assert_eq!(self.main.lines.next().as_deref(), Some(name));

        // This signal takes the same path as a duplicate would, and is sent later.
        let is_front = |id: &&String| super::killed::proc_file(id, "comm") == "rmctl\n";
        signal(
            self.processes.iter().find(is_front).expect("a front"),
            Signal::USR2,
        );
        assert_eq!(self.main.lines.next(), None);
        self.main.end();
    }
}

#[test]
fn a_signal_to_every_process_reaches_the_command_once() {
    let assert_once = |script, sent, name| {
        let service = Service::start(script);
        service.processes.iter().for_each(|id| signal(id, sent));
        service.assert_gets_one(name);
    };
    let operation = r#"exec "$RMCTL" op run --exclusive x work -- python3 -c "$JOB""#;
    let nested = r#"exec "$RMCTL" lock x -- "$RMCTL" lock y -- python3 -c "$JOB""#;
    let wrapped = r#"trap : TERM; "$RMCTL" lock x -- python3 -c "$JOB"; exit"#;
    let other_group = r#"exec "$RMCTL" lock x -- setsid -fw python3 -c "$JOB""#;
    std::thread::scope(|scope| {
        for script in [PLAIN, operation, nested, wrapped, other_group] {
            scope.spawn(move || assert_once(script, Signal::TERM, "SIGTERM"));
        }
        scope.spawn(|| assert_once(PLAIN, Signal::HUP, "SIGHUP"));
    });
}

#[test]
fn a_signal_from_outside_the_pid_namespace_reaches_the_command_once() {
    if !is_permitted("unshare --pid --fork true") {
        return;
    }
    let script = r#"exec unshare --pid --kill-child "$RMCTL" lock x -- python3 -c "$JOB""#;
    let mut service = Service::start(script);

    // The job reports its own signal first, so a duplicate cannot merge with it.
    let [_, front, keeper, job] = &service.processes[..] else {
        panic!("{:?}", service.processes);
    };
    signal(job, Signal::TERM);
    assert_eq!(service.main.lines.next().as_deref(), Some("SIGTERM"));
    signal(keeper, Signal::TERM);
    signal(front, Signal::TERM);

    signal(front, Signal::USR2);
    assert_eq!(service.main.lines.next(), None);
    service.main.end();
}

#[test]
fn a_signal_to_the_main_process_reaches_the_command() {
    let service = Service::start(PLAIN);
    service.main.signal(Signal::TERM);
    service.assert_gets_one("SIGTERM");
}

#[test]
fn a_signal_to_the_keeper_from_another_sender_reaches_the_command() {
    // The sender is an ancestor, but belongs to the service.
    let script = r#""$RMCTL" lock x -- python3 -c "$JOB" & read id; kill $id; wait"#;
    let mut service = Service::start(script);
    let input = service.main.child.stdin.as_mut().expect("piped");
    writeln!(input, "{}", service.processes[2]).expect("written");
    service.assert_gets_one("SIGTERM");

    // The sender is outside the service, but is no ancestor.
    let service = Service::start(PLAIN);
    let mut kill = program("sh");
    kill.args(["-c", "kill $0", &service.processes[1]]);
    assert!(kill.status().expect("started").success());
    service.assert_gets_one("SIGTERM");
}
