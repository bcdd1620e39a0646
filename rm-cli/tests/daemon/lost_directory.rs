//! Tests of a standalone server with default settings, whose data directory is empty or outdated.

use std::fs;
use std::process::Command;

use rm_test_support::cli::{LONG_LEASE, RMD, rmctl};
use rm_test_support::process::{Lines, Listening, Running, code, finish, program, stdout};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tempfile::TempDir;

const PRINT_TOKEN: &str = "echo $RM_FENCE";

/// A directory with the user's state directory, a socket and data directories.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn socket(&self) -> String {
        format!("unix:{}/socket", self.0.path().display())
    }

    fn rmd(&self, listen: &str, data: &str) -> Command {
        let mut command = program(&RMD);
        command.env_clear().current_dir(self.0.path());
        command.env("XDG_STATE_HOME", self.0.path().join("state"));
        command.env("RM_LEASE", LONG_LEASE).env("RUST_LOG", "warn");
        command.args(["--json", "--listen", listen, "--data-dir", data]);
        command.stderr(std::process::Stdio::piped());
        command
    }

    fn start(&self, data: &str, flags: &[&str]) -> Listening {
        Listening::start(self.rmd(&self.socket(), data).args(flags)).expect("rmd starts")
    }

    /// Starts a job that holds the lock until its input ends. Returns the job and its token.
    fn hold(&self) -> (Running, u64) {
        let script = format!("{PRINT_TOKEN}; exec cat");
        let job = Running::start(lock(&self.socket(), &["x", "-c", &script]));
        let token = job.lines.next().expect("the lock is granted");
        (job, token.parse().expect("a token"))
    }

    fn record(&self) -> String {
        let files = fs::read_dir(self.0.path().join("state/rmd-addresses"));
        let file = files.expect("a directory").next().expect("a record");
        fs::read_to_string(file.expect("readable").path()).expect("readable")
    }
}

fn lock(endpoint: &str, args: &[&str]) -> Command {
    rmctl(&[&["--endpoints", endpoint, "lock"], args].concat())
}

/// Takes and releases the lock. Returns its token, unless the lock is busy or unavailable.
fn try_lock(endpoint: &str) -> Option<u64> {
    let output = finish(lock(endpoint, &["-n", "x", "-c", PRINT_TOKEN]));
    stdout(&output).trim().parse().ok()
}

/// Waits for the lock, and returns its token.
fn token(endpoint: &str) -> u64 {
    let output = finish(lock(endpoint, &["x", "-c", PRINT_TOKEN]));
    assert_eq!(code(&output), Some(0), "{output:?}");
    stdout(&output).trim().parse().expect("a token")
}

fn log(server: &mut Listening) -> Lines {
    Lines::of(server.child.stderr.take().expect("piped"))
}

#[test]
fn holder_keeps_its_lock_and_the_next_token_is_higher_after_a_lost_directory() {
    let machine = Machine::new();
    let mut lost = machine.start("lost", &[]);
    let (mut holder, first) = machine.hold();
    lost.child.kill_and_wait();

    let _server = machine.start("empty", &[]);
    assert_eq!(try_lock(&machine.socket()), None);
    wait_until("the holder has claimed its lock", || {
        let output = finish(rmctl(&["--endpoints", &machine.socket(), "show", "x"]));
        stdout(&output)
            .contains(&first.to_string())
            .then_some(())
            .ok_or(output)
    });

    holder.close_stdin();
    assert!(holder.end().success());
    assert!(token(&machine.socket()) > first);
}

#[test]
fn returning_directory_grants_no_lock_that_its_stand_in_has_granted() {
    let machine = Machine::new();
    let mut original = machine.start("original", &[]);
    token(&machine.socket());
    original.child.signal(Signal::TERM);
    original.child.wait().expect("ended");

    let mut stand_in = machine.start("stand-in", &[]);
    let _holder = machine.hold();
    stand_in.child.kill_and_wait();

    let _original = machine.start("original", &[]);
    assert_eq!(try_lock(&machine.socket()), None);
}

#[test]
fn empty_directory_grants_a_higher_token_immediately_if_no_client_was_left() {
    let machine = Machine::new();
    let mut lost = machine.start("lost", &[]);
    let first = token(&machine.socket());
    wait_until("the server has noted the disconnect", || {
        let record = machine.record();
        record
            .contains(r#""lease":null"#)
            .then_some(())
            .ok_or(record)
    });
    lost.child.kill_and_wait();

    let _server = machine.start("empty", &[]);
    assert!(token(&machine.socket()) > first);
}

#[test]
fn record_is_refreshed_while_a_lock_is_held() {
    let machine = Machine::new();
    let _server = machine.start("data", &[]);
    let _holder = machine.hold();
    let first = machine.record();
    wait_until("the record changes", || {
        let record = machine.record();
        (record != first).then_some(()).ok_or(record)
    });
}

#[test]
fn opt_out_from_the_log_ends_the_wait_on_a_network_address() {
    let machine = Machine::new();
    let start = |flags: &[&str]| {
        let mut command = machine.rmd("0.0.0.0:0", "data");
        let server = Listening::start(command.arg("--insecure").args(flags)).expect("rmd starts");
        (server.address.replace("0.0.0.0", "127.0.0.1"), server)
    };
    let (endpoint, mut waiting) = start(&["--drain-timeout=10ms"]);
    assert!(log(&mut waiting).find("--wait-if-empty=false").is_some());
    assert_eq!(try_lock(&endpoint), None);
    waiting.child.signal(Signal::TERM);
    waiting.child.wait().expect("ended");

    let (endpoint, _server) = start(&["--wait-if-empty=false"]);
    token(&endpoint);
}

#[test]
fn server_without_a_state_directory_waits_unless_it_listens_on_port_zero() {
    let machine = Machine::new();
    let start = |listen: &str, data| {
        let mut command = machine.rmd(listen, data);
        Listening::start(command.env_remove("XDG_STATE_HOME")).expect("rmd starts")
    };
    token(&start("127.0.0.1:0", "one").address);

    let mut server = start(&machine.socket(), "other");
    assert!(log(&mut server).find("XDG_STATE_HOME").is_some());
    assert_eq!(try_lock(&machine.socket()), None);
}
