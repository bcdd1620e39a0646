//! Tests of `rmctl lock` on a terminal. The command owns the terminal, and Ctrl-C and Ctrl-Z apply
//! to the command.
//!
//! A pseudo-terminal simulates the user. `setsid --ctty` from util-linux makes it the controlling
//! terminal of `rmctl`.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::time::{Duration, Instant};

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{ChildGuard, Lines, program};
use rustix::process::Signal;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use super::descendants::{is_alive, signal};
use super::killed::is_granted;
use super::sessions::is_permitted;

/// A simulated user at a terminal that runs `rmctl lock x -- sh -c script`.
struct TerminalUser {
    keys: File,
    screen: Lines,
    child: ChildGuard,
}

/// Opens a pseudo-terminal. Returns the user's end and the program's end.
pub(crate) fn open_terminal() -> (File, File) {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let master = openpt(flags).expect("a terminal");
    grantpt(&master).expect("granted");
    unlockpt(&master).expect("unlocked");

    let path = ptsname(&master, Vec::new()).expect("a name");
    let path = path.to_str().expect("a plain path");
    let terminal = OpenOptions::new().read(true).write(true).open(path);
    (File::from(master), terminal.expect("opened"))
}

impl TerminalUser {
    fn starts(daemon: &Daemon, script: &str) -> Self {
        Self::runs(daemon, &[&RMCTL, "lock", "x", "--", "sh", "-c", script])
    }

    fn runs(daemon: &Daemon, args: &[&str]) -> Self {
        let (keys, terminal) = open_terminal();
        let stream = || terminal.try_clone().expect("cloned");
        let mut command = program("setsid");
        command.arg("--ctty").args(args);
        command.env("RM_ENDPOINTS", &daemon.address);
        command.stdin(stream()).stdout(stream()).stderr(stream());
        let child = ChildGuard::spawn(&mut command).expect("util-linux has setsid");

        let screen = Lines::of(keys.try_clone().expect("cloned"));
        Self {
            keys,
            screen,
            child,
        }
    }

    fn types(&mut self, keys: &[u8]) {
        self.keys.write_all(keys).expect("typed");
    }

    fn sees(&self, text: &str) -> bool {
        self.screen.find(text).is_some()
    }

    fn code(&mut self) -> Option<i32> {
        while self.screen.next().is_some() {}
        self.child.wait().expect("wait succeeds").code()
    }
}

const CTRL_C: &[u8] = b"\x03";
const CTRL_Z: &[u8] = b"\x1a";

#[test]
fn command_reads_terminal_input() {
    let daemon = Daemon::start();
    let mut person = TerminalUser::starts(&daemon, "echo name?; read name; echo hello $name");
    assert!(person.sees("name?"));
    person.types(b"Ada\n");
    assert!(person.sees("hello Ada"));
    assert_eq!(person.code(), Some(0));
}

#[test]
fn ctrl_c_ends_the_command() {
    let daemon = Daemon::start();
    let mut person = TerminalUser::starts(&daemon, "echo ready; exec sleep 1000");
    assert!(person.sees("ready"));
    person.types(CTRL_C);
    assert_eq!(person.code(), Some(128 + 2));
}

#[test]
fn ctrl_c_ends_a_command_that_has_left_its_group() {
    let daemon = Daemon::start();
    for wrapper in ["setsid", "timeout 1000"] {
        let script = format!("stty echo; exec {wrapper} sh -c 'echo ready; exec sleep 1000'");
        let mut person = TerminalUser::starts(&daemon, &script);
        assert!(person.sees("ready"));
        person.types(CTRL_C);
        assert_eq!(person.code(), Some(128 + 2), "{wrapper}");
    }
}

#[test]
fn command_in_its_own_group_reads_terminal_input() {
    let daemon = Daemon::start();
    let script = "stty echo; exec timeout 1000 sh -c 'read name; echo hello $name'";
    let mut person = TerminalUser::starts(&daemon, script);
    person.types(b"Ada\n");
    assert!(person.sees("hello Ada"));
    assert_eq!(person.code(), Some(0));
}

#[test]
fn interactive_shell_returns_the_terminal_when_it_exits() {
    let daemon = Daemon::start();
    let script = r#""$0" lock x -- dash -i; status=$?; stty echo && echo "ended with $status""#;
    let mut person = TerminalUser::runs(&daemon, &["sh", "-c", script, &RMCTL]);
    person.types(b"stty echo; exit 3\n");
    assert!(person.sees("ended with 3"));
}

/// Without a parent shell, nothing could resume a stopped job.
#[test]
fn ctrl_z_without_a_shell_does_not_leave_the_command_stopped() {
    let daemon = Daemon::start();
    let mut person = TerminalUser::starts(&daemon, "echo name?; read name; echo hello $name");
    assert!(person.sees("name?"));
    person.types(CTRL_Z);
    person.types(b"Ada\n");
    assert!(person.sees("hello Ada"));
    assert_eq!(person.code(), Some(0));
}

#[test]
fn ctrl_z_stops_the_job_until_the_shell_resumes_it() {
    let daemon = Daemon::start();
    // `stty` waits until the command has the terminal.
    let job = r#""$0" lock x -- sh -c 'stty echo; echo name?; read name; echo hello $name'"#;
    let script = format!("set -m; {job}; echo stopped with $?; read line; fg >/dev/null");
    let mut person = TerminalUser::runs(&daemon, &["bash", "-c", &script, &RMCTL]);
    assert!(person.sees("name?"));
    person.types(CTRL_Z);
    assert!(person.sees("stopped with 148"));

    person.types(b"resume\nAda\n");
    assert!(person.sees("hello Ada"));
    assert_eq!(person.code(), Some(0));
}

/// Like `su`, the command handles Ctrl-C, which kills the parent of its job, and exits later.
#[test]
fn ctrl_c_stops_the_job_of_a_command_that_handles_it() {
    let daemon = Daemon::start();
    let script = "trap 'sleep 1; exit 1' INT; setsid -fw sh -c 'echo job $$; exec sleep 600'";
    let mut person = TerminalUser::starts(&daemon, script);
    let line = person.screen.find("job ").expect("the job starts");
    person.types(CTRL_C);
    assert!(is_granted(&daemon, "20", &[]));
    assert!(!is_alive(line.trim_start_matches("job ").trim()));
}

#[test]
fn command_that_succeeds_after_ctrl_c_has_ended_by_itself() {
    let daemon = Daemon::start();
    let script = "trap : INT; sleep 600 <&- >&- 2>&- & echo job $!; read line; exit 0";
    // `stty` waits until the command has the terminal.
    let mut person = TerminalUser::starts(&daemon, &format!("stty echo; trap '' HUP; {script}"));
    let line = person.screen.find("job ").expect("the job starts");
    person.types(b"\x03\n");
    assert!(person.sees("pass -o"));

    let job = line.trim_start_matches("job ").trim();
    assert!(is_alive(job));
    signal(job, Signal::KILL);
    assert_eq!(person.code(), Some(0));
}

#[test]
fn only_later_sessions_become_daemons_after_ctrl_c() {
    let daemon = Daemon::start();
    let script = "trap : INT; setsid -fw sh -c 'echo job $$; exec sleep 600'
        while sleep 0.3; do setsid -f sleep 5; done";
    let args = [&RMCTL, "lock", "--verbose", "x", "--", "sh", "-c", script];
    let mut person = TerminalUser::runs(&daemon, &args);
    let line = person.screen.find("job ").expect("the job starts");
    person.types(CTRL_C);
    assert!(person.sees("is a daemon"));

    person.child.signal(Signal::TERM);
    assert!(is_granted(&daemon, "20", &[]));
    assert!(!is_alive(line.trim_start_matches("job ").trim()));
}

#[test]
fn prompt_of_an_orphaned_job_does_not_spin() {
    let daemon = Daemon::start();
    let prompt = "trap : CONT; for try in 1 2 3 4 5 6; do read word </dev/tty; done; echo ended";
    let script = r#"set -m; (sh -c 'read go <"$2"; "$0" lock x -- dash -c "$1"' "$0" "$@" &)
        echo >"$2"; read line"#;
    let script = format!(r#"mkfifo "$2"; {script}"#);
    let gate = daemon.dir.path().join("gate").display().to_string();

    let started = Instant::now();
    let person = TerminalUser::runs(&daemon, &["dash", "-c", &script, &RMCTL, prompt, &gate]);
    assert!(person.sees("ended"));
    assert!(started.elapsed() >= Duration::from_millis(500));
}

#[test]
fn ignored_sighup_stays_ignored_without_proc() {
    if !is_permitted("unshare --mount mount -t tmpfs none /proc") {
        return;
    }
    let daemon = Daemon::start();
    let script = r#"mount -t tmpfs none /proc; trap '' HUP; "$0" lock x -- sh -c 'kill -HUP $$'"#;
    let args = ["unshare", "--mount", "sh", "-ec", script, &RMCTL];
    assert_eq!(TerminalUser::runs(&daemon, &args).code(), Some(0));
}

#[test]
fn ctrl_c_reaches_a_caller_that_is_the_first_process_of_a_container() {
    if !is_permitted("unshare --pid --fork --mount-proc true") {
        return;
    }
    let daemon = Daemon::start();
    let script = r#"trap 'exit 9' INT; "$0" lock x -- sh -c 'stty echo; echo ready; exec cat'"#;
    let container = ["unshare", "--pid", "--kill-child", "--mount-proc"];
    let caller = ["setsid", "--ctty", "sh", "-c", script, &RMCTL];
    let mut person = TerminalUser::runs(&daemon, &[&container[..], &caller].concat());
    assert!(person.sees("ready"));
    person.types(CTRL_C);
    assert_eq!(person.code(), Some(9));
}
