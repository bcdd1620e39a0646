//! Tests of a standalone server with default settings, whose data directory is empty or outdated.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use rm_test_support::cli::{LONG_LEASE, RMD, rmctl};
use rm_test_support::process::{Lines, Listening, Running, code, finish, program, stderr, stdout};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tempfile::TempDir;

const PRINT_TOKEN: &str = "echo $RM_FENCE";
const ADD_ONE: &[&str] = &["--add", "1"];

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

    fn record_path(&self) -> PathBuf {
        let files = fs::read_dir(self.0.path().join("state/rmd-addresses"));
        let file = files.expect("a directory").next().expect("a record");
        file.expect("readable").path()
    }

    fn record(&self) -> String {
        fs::read_to_string(self.record_path()).expect("readable")
    }

    /// Changes a counter. Returns its new value, or the error message.
    fn count(&self, flags: &[&str]) -> Result<String, String> {
        let mut command = rmctl(&["--endpoints", &self.socket(), "counter", "invoices"]);
        command.args(flags);
        let output = finish(command);
        match code(&output) {
            Some(0) => Ok(stdout(&output).trim().into()),
            _ => Err(stderr(&output)),
        }
    }

    fn assert_counter_is_in_doubt(&self) {
        let error = self.count(ADD_ONE).expect_err("the counter is in doubt");
        assert!(error.contains("--at-least"), "{error}");
    }
}

fn stop(mut server: Listening) {
    server.child.signal(Signal::TERM);
    server.child.wait().expect("ended");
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

#[test]
fn record_next_to_the_socket_outlasts_the_loss_of_the_home_directory() {
    let machine = Machine::new();
    let mut lost = machine.start("state/rmd", &[]);
    let _holder = machine.hold();
    lost.child.kill_and_wait();
    fs::remove_dir_all(machine.0.path().join("state")).expect("removed");

    let _server = machine.start("state/rmd", &[]);
    assert_eq!(try_lock(&machine.socket()), None);
}

#[test]
fn counter_of_a_lost_directory_is_in_doubt_until_it_is_raised() {
    let machine = Machine::new();
    let lost = machine.start("lost", &[]);
    machine.count(ADD_ONE).expect("counted");
    stop(lost);

    let server = machine.start("empty", &[]);
    machine.assert_counter_is_in_doubt();
    stop(server);

    let _restarted = machine.start("empty", &[]);
    machine.assert_counter_is_in_doubt();
    machine.count(&["--at-least", "1"]).expect("raised");
    assert_eq!(machine.count(ADD_ONE).as_deref(), Ok("2"));
}

#[test]
fn returning_directory_repeats_no_number_of_its_stand_in() {
    let machine = Machine::new();
    stop(machine.start("original", &[]));
    let stand_in = machine.start("stand-in", &[]);
    machine.count(ADD_ONE).expect("counted");
    stop(stand_in);

    let _original = machine.start("original", &[]);
    machine.assert_counter_is_in_doubt();
}

#[test]
fn counters_are_new_after_a_lost_directory_that_had_none() {
    let machine = Machine::new();
    stop(machine.start("lost", &[]));
    let _server = machine.start("empty", &[]);
    assert_eq!(machine.count(ADD_ONE).as_deref(), Ok("1"));
}

#[test]
fn server_starts_and_grants_although_reading_its_record_hangs() {
    let machine = Machine::new();
    stop(machine.start("data", &[]));
    let record = machine.record_path();
    fs::remove_file(&record).expect("removed");
    let made = Command::new("mkfifo").arg(record).status();
    assert!(made.expect("mkfifo runs").success());

    let mut server = machine.start("data", &[]);
    assert!(log(&mut server).find("does not respond").is_some());
    token(&machine.socket());
}

/// Returns the line in which a server with the setting of the systemd unit and the container image
/// reports that it keeps no record. `state` is the state directory.
fn report_of_missing_record(machine: &Machine, state: &str) -> String {
    let mut command = machine.rmd(&machine.socket(), "data");
    command.env("XDG_STATE_HOME", machine.0.path().join(state));
    command.env("RM_WAIT_IF_EMPTY", "true");
    let mut server = Listening::start(command.env("RUST_LOG", "info")).expect("rmd starts");
    log(&mut server).find("outdated").expect("a log line")
}

#[test]
fn server_that_cannot_keep_a_record_warns_at_each_start() {
    let machine = Machine::new();
    fs::write(machine.0.path().join("file"), "").expect("written");
    for _ in 0..2 {
        let line = report_of_missing_record(&machine, "file");
        assert!(line.contains("WARN"), "{line}");
        assert!(line.contains("XDG_STATE_HOME"), "{line}");
    }
}

#[test]
fn server_whose_only_volume_is_its_data_directory_states_its_limit_without_a_warning() {
    let line = report_of_missing_record(&Machine::new(), "data");
    assert!(line.contains("INFO"), "{line}");
}

#[test]
fn directories_that_the_server_creates_in_a_home_directory_are_private() {
    for data in ["data", "home/.local/state/rmd"] {
        let machine = Machine::new();
        let home = machine.0.path().join("home");
        fs::create_dir(&home).expect("created");
        let mut command = machine.rmd(&machine.socket(), data);
        command.env_remove("XDG_STATE_HOME").env("HOME", &home);
        let _server = Listening::start(&mut command).expect("rmd starts");

        for name in [".local", ".local/state"] {
            let created = fs::metadata(home.join(name)).expect("created");
            assert_eq!(created.permissions().mode() & 0o777, 0o700, "{data} {name}");
        }
    }
}
