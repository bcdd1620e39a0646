//! Tests of `rmctl top`: live on a pseudo-terminal, and as a snapshot.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::sync::{Arc, Condvar, Mutex};

use rm_test_support::cli::{Daemon, RMCTL, objects};
use rm_test_support::process::{ChildGuard, Running, TIMEOUT, code, program, send, stderr, stdout};
use rustix::process::Signal;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// The escape sequences that leave the alternate screen and show the cursor.
const LEAVES: &str = "\u{1b}[?1049l";
const SHOWS_CURSOR: &str = "\u{1b}[?25h";

/// All terminal output so far.
type Drawn = Arc<(Mutex<String>, Condvar)>;

/// A simulated user at an 80x24 terminal that runs `rmctl top`.
struct TerminalUser {
    keys: File,
    drawn: Drawn,
    child: ChildGuard,
}

impl TerminalUser {
    fn starts(daemon: &Daemon) -> Self {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)
            .expect("a terminal");
        grantpt(&master)
            .and_then(|()| unlockpt(&master))
            .expect("ours");
        let size = Winsize {
            ws_row: 24,
            ws_col: 80,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        tcsetwinsize(&master, size).expect("sized");
        let path = ptsname(&master, Vec::new()).expect("a name");
        let path = path.to_str().expect("a plain path");
        let terminal = || {
            let options = OpenOptions::new().read(true).write(true).open(path);
            options.expect("opened")
        };
        let mut command = program("setsid");
        command.args(["--ctty", &RMCTL, "top", "--interval", "100ms"]);
        command
            .env("RM_ENDPOINTS", &daemon.address)
            .env("NO_COLOR", "1");
        command
            .stdin(terminal())
            .stdout(terminal())
            .stderr(terminal());
        let child = ChildGuard::spawn(&mut command).expect("util-linux has setsid");
        // `command` holds handles to the terminal, which would otherwise keep it open.
        drop(command);
        let keys = File::from(master);
        let drawn = Drawn::default();
        let (mut source, drawing) = (keys.try_clone().expect("cloned"), Arc::clone(&drawn));
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            // A closed pseudo-terminal reports an error instead of EOF.
            while let Ok(count @ 1..) = source.read(&mut bytes) {
                let text = String::from_utf8_lossy(&bytes[..count]).into_owned();
                drawing.0.lock().expect("sound").push_str(&text);
                drawing.1.notify_all();
            }
        });
        Self { keys, drawn, child }
    }

    fn types(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).expect("typed");
    }

    /// Waits until `text` has been drawn.
    fn sees(&self, text: &str) {
        let (drawn, more) = &*self.drawn;
        let is_missing = |drawn: &mut String| !drawn.contains(text);
        let guard = drawn.lock().expect("sound");
        let (drawn, late) = more
            .wait_timeout_while(guard, TIMEOUT, is_missing)
            .expect("sound");
        assert!(!late.timed_out(), "{text} is not drawn: {drawn:?}");
    }

    fn code(&mut self) -> Option<i32> {
        self.child.wait().expect("wait succeeds").code()
    }
}

/// Starts a server with one lock that has a holder and a waiter.
fn busy() -> (Daemon, [Running; 2]) {
    let daemon = Daemon::start();
    let holder = daemon.hold(&["--label", "nightly", "volumes/42"], "read line");
    let waits = ["lock", "--label", "resize", "volumes/42", "--", "true"];
    let waiter = Running::start(daemon.rmctl(&waits));
    (daemon, [holder, waiter])
}

#[test]
fn user_sees_locks_and_waiters_opens_why_and_quits() {
    let (daemon, _parties) = busy();
    let mut person = TerminalUser::starts(&daemon);
    person.sees("HOLDER");
    person.types("\r");
    // Match single words only. Unchanged cells are not redrawn, including the spaces between words.
    person.sees("resize");
    person.sees("--reason");
    person.types("x");
    person.types("q");
    person.sees(LEAVES);
    person.sees(SHOWS_CURSOR);
    assert_eq!(person.code(), Some(0));
}

#[test]
fn first_screen_names_the_holder_of_a_contended_lock() {
    let (daemon, _parties) = busy();
    let person = TerminalUser::starts(&daemon);
    person.sees("HOLDER");
    person.sees("nightly");
}

#[test]
fn signal_restores_the_terminal() {
    let (daemon, _parties) = busy();
    let mut person = TerminalUser::starts(&daemon);
    person.sees("volumes/42");
    send(&person.child, Signal::TERM);
    person.sees(LEAVES);
    assert_eq!(person.code(), Some(128 + 15));
}

#[test]
fn server_crash_is_reported_and_top_keeps_running() {
    let (mut daemon, _parties) = busy();
    let mut person = TerminalUser::starts(&daemon);
    person.sees("volumes/42");
    daemon.child.kill().expect("killed");
    person.sees("answers");
    person.types("q");
    assert_eq!(person.code(), Some(0));
}

#[test]
fn live_view_requires_a_terminal_but_snapshot_does_not() {
    let (daemon, _parties) = busy();
    let refused = daemon.run(&["top"]);
    assert_eq!(code(&refused), Some(64));
    assert!(stderr(&refused).contains("--once"), "{}", stderr(&refused));
    let start = std::time::Instant::now();
    loop {
        let top = &objects(&daemon.run(&["--json", "top", "--interval", "50ms"]))[0];
        let lock = &top["locks"][0];
        // The waiter's prefetch causes one recall, and its request causes another.
        if top["waits"][0]["label"] == "resize" && lock["recalls"] == 2 {
            assert_eq!(lock["name"], "volumes/42");
            assert_eq!(top["servers"][0]["waiting"], 1);
            break;
        }
        assert!(start.elapsed() < TIMEOUT, "{top}");
    }
    let once = daemon.run(&["top", "--once", "--interval", "50ms"]);
    assert_eq!(code(&once), Some(0), "{}", stderr(&once));
    let text = stdout(&once);
    assert!(
        text.contains("volumes/42") && text.contains("resize"),
        "{text}"
    );
    let other = &objects(&daemon.run(&["--json", "top", "--interval", "50ms", "other"]))[0];
    assert_eq!(other["locks"], serde_json::json!([]));
}
