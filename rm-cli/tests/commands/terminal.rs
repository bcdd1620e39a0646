//! Tests of `rmctl lock` on a terminal. The command owns the terminal, and Ctrl-C and Ctrl-Z apply
//! to the command.
//!
//! A pseudo-terminal simulates the user. `setsid --ctty` from util-linux makes it the controlling
//! terminal of `rmctl`.

use std::fs::{File, OpenOptions};
use std::io::Write as _;

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{ChildGuard, Lines, program};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

/// A simulated user at a terminal that runs `rmctl lock x -- sh -c script`.
struct TerminalUser {
    keys: File,
    screen: Lines,
    child: ChildGuard,
}

impl TerminalUser {
    fn starts(daemon: &Daemon, script: &str) -> Self {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)
            .expect("a terminal");
        grantpt(&master)
            .and_then(|()| unlockpt(&master))
            .expect("ours");
        let path = ptsname(&master, Vec::new()).expect("a name");
        let path = path.to_str().expect("a plain path");
        let terminal = || {
            OpenOptions::new()
                .read(true)
                .write(true)
                .open(path)
                .expect("opened")
        };
        let mut command = program("setsid");
        command.args(["--ctty", &RMCTL, "lock", "x", "--", "sh", "-c", script]);
        command.env("RM_ENDPOINTS", &daemon.address);
        command
            .stdin(terminal())
            .stdout(terminal())
            .stderr(terminal());
        let child = ChildGuard::spawn(&mut command).expect("util-linux has setsid");
        // `command` holds handles to the terminal, which would otherwise keep it open.
        drop(command);
        let keys = File::from(master);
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
