//! Tests of `rmd` as a service: the settings file, signals, notifications to the service manager,
//! and the log.

mod encodings;
mod settings;

use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;

use rm_test_support::cli::{objects, rmd};
use rm_test_support::process::{Running, TIMEOUT, code, finish, program, stderr};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

/// A mock of the service manager's notification socket.
struct Manager {
    socket: UnixDatagram,
    dir: TempDir,
}

impl Manager {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = UnixDatagram::bind(dir.path().join("notify")).expect("bound");
        socket.set_read_timeout(Some(TIMEOUT)).expect("set");
        Self { socket, dir }
    }

    fn watch(&self, command: &mut Command) {
        command.env("NOTIFY_SOCKET", self.dir.path().join("notify"));
    }

    /// Returns the next notification.
    fn told(&self) -> String {
        let mut bytes = [0; 4_096];
        let length = self
            .socket
            .recv(&mut bytes)
            .expect("a notification arrives");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }

    fn received_nothing(&self) -> bool {
        self.socket.set_nonblocking(true).expect("set");
        self.socket.recv(&mut [0; 64]).is_err()
    }
}

/// Returns an `rmd` command that reads its settings from a file and whose log the test can read.
fn configured(dir: &Path, text: &str) -> Command {
    write(dir, text);
    let mut command = program(&rm_test_support::cli::RMD);
    for name in [
        "RM_LISTEN",
        "RM_DATA_DIR",
        "RM_LEASE",
        "RM_HTTP",
        "RUST_LOG",
    ] {
        command.env_remove(name);
    }
    command.env("RM_CONFIG", dir.join("rmd.toml")).arg("--json");
    command
}

fn write(dir: &Path, text: &str) {
    let data = dir.join("data");
    let text = format!("listen = \"127.0.0.1:0\"\ndata-dir = {data:?}\n{text}");
    std::fs::write(dir.join("rmd.toml"), text).expect("written");
}

fn address(running: &Running) -> String {
    let line = running.lines.next().expect("the server prints its address");
    let ready: Value = serde_json::from_str(&line).expect("an object");
    ready["address"].as_str().expect("an address").to_owned()
}

#[test]
fn service_manager_is_notified_when_server_listens() {
    let manager = Manager::new();
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = rmd(dir.path());
    manager.watch(&mut command);
    let mut running = Running::start(command);
    let told = manager.told();
    assert!(
        told.starts_with("READY=1\nSTATUS=listening on 127.0.0.1:"),
        "{told}"
    );
    let address = address(&running);
    TcpStream::connect(&address).expect("the server is listening");
    assert!(told.contains(&address), "{told}");
    running.signal(Signal::TERM);
    let told = manager.told();
    assert!(told.starts_with("STOPPING=1\n"), "{told}");
    assert!(running.end().success());
}

#[cfg(target_os = "linux")]
#[test]
fn service_manager_is_notified_at_an_abstract_socket() {
    use std::os::linux::net::SocketAddrExt as _;

    let dir = tempfile::tempdir().expect("a directory");
    let name = dir.path().display().to_string();
    let address = std::os::unix::net::SocketAddr::from_abstract_name(&name).expect("a name");
    let socket = UnixDatagram::bind_addr(&address).expect("bound");
    socket.set_read_timeout(Some(TIMEOUT)).expect("set");
    let mut command = rmd(dir.path());
    command.env("NOTIFY_SOCKET", format!("@{name}"));
    let manager = Manager { socket, dir };
    let _running = Running::start(command);
    assert!(manager.told().starts_with("READY=1\n"));
}

#[test]
fn check_fails_like_the_start() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(dir.path().join("damaged")).expect("created");
    std::fs::write(dir.path().join("damaged/state.json"), "{").expect("written");
    std::fs::create_dir(dir.path().join("garbled")).expect("created");
    std::fs::write(dir.path().join("garbled/objects.db"), [7; 4096]).expect("written");
    for (data, flags) in [
        ("damaged", &[][..]),
        ("new", &["--listen", "unix:a.sock,unix:./a.sock"]),
        #[cfg(feature = "http")]
        ("new", &["--http-monitoring", "unix:b.sock"]),
        #[cfg(feature = "objects")]
        ("new", &["--objects", "--name", "a:b"]),
        #[cfg(feature = "objects")]
        ("garbled", &["--objects"]),
    ] {
        let [check, start] = [&["--check-config"][..], &[]].map(|mode| {
            let mut command = rmd(&dir.path().join(data));
            command.current_dir(dir.path()).args(flags).args(mode);
            code(&finish(command))
        });
        assert_ne!(check, Some(0), "{data} {flags:?}");
        assert_eq!(check, start, "{data} {flags:?}");
    }
}

#[cfg(feature = "etcd")]
#[test]
fn check_refuses_a_member_on_the_directory_of_a_crashed_standalone_server() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut running = Running::start(rmd(dir.path()));
    let mut lock = program(&rm_test_support::cli::RMCTL);
    lock.args(["--endpoints", &address(&running), "lock", "a", "--", "true"]);
    assert_eq!(code(&finish(lock)), Some(0));
    running.signal(Signal::KILL);
    running.end();
    let etcd = TcpListener::bind("127.0.0.1:0").expect("a port");
    let coordinator = format!("etcd={}", etcd.local_addr().expect("bound"));
    let mut check = rmd(dir.path());
    check.args(["--coordinator", &coordinator, "--check-config"]);
    assert_eq!(code(&finish(check)), Some(73));
}

#[cfg(feature = "objects")]
#[test]
fn check_compares_the_name_with_the_owner_of_the_objects() {
    let dir = tempfile::tempdir().expect("a directory");
    let named = |name| {
        let mut command = rmd(dir.path());
        command.args(["--objects", "--name", name]);
        command
    };
    let assert_checks = || {
        let [owner, other] = ["first", "second"].map(|name| {
            let mut command = named(name);
            command.arg("--check-config");
            finish(command)
        });
        assert_eq!(code(&owner), Some(0), "{}", stderr(&owner));
        assert!(stderr(&other).contains("belong to the server 'first'"));
        assert_ne!(code(&other), Some(0));
    };
    let mut running = Running::start(named("first"));
    address(&running);
    assert_checks();
    running.signal(Signal::TERM);
    assert!(running.end().success());
    assert_checks();
    assert!(!dir.path().join("objects.db-wal").exists());
}

#[test]
fn busy_polling_is_turned_off_by_its_setting() {
    assert_busy_polling("busy-poll = true\nno-busy-poll = true", "false");
}

#[test]
fn busy_polling_is_turned_on_by_its_setting() {
    assert_busy_polling("busy-poll = true", "true");
}

fn assert_busy_polling(settings: &str, expected: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let settings = format!("{settings}\nlog = \"rm_net::busy_poll=debug\"\n");
    let mut running = Running::start(configured(dir.path(), &settings));
    address(&running);
    running.signal(Signal::TERM);
    let line = running.errors.find("busy polling configured");
    assert!(line.expect("a log line").contains(expected));
    assert!(running.end().success());
}

#[test]
fn server_that_cannot_listen_never_reports_ready() {
    let manager = Manager::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = taken.local_addr().expect("an address").to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let mut listens = program(&rm_test_support::cli::RMD);
    listens
        .args(["--listen", &taken, "--data-dir"])
        .arg(dir.path());
    let mut serves = rmd(dir.path());
    serves.args(["--http", &taken]);
    for (flag, mut command) in [("--listen", listens), ("--http", serves)] {
        manager.watch(&mut command);
        let output = finish(command);
        assert_eq!(code(&output), Some(71), "{flag}");
        assert!(stderr(&output).contains(flag), "{}", stderr(&output));
    }
    assert!(manager.received_nothing());
}

#[test]
fn watchdog_receives_keepalive_notifications() {
    let manager = Manager::new();
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = rmd(dir.path());
    manager.watch(&mut command);
    command
        .env("WATCHDOG_USEC", "200000")
        .env_remove("WATCHDOG_PID");
    let _running = Running::start(command);
    assert!(manager.told().starts_with("READY=1"));
    for _ in 0..2 {
        assert_eq!(manager.told(), "WATCHDOG=1\n");
    }
}

#[test]
fn sighup_reloads_settings_and_reports_those_that_need_a_restart() {
    let manager = Manager::new();
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = configured(dir.path(), "log = \"info\"\nlog-format = \"json\"\n");
    manager.watch(&mut command);
    let running = Running::start(command);
    assert!(manager.told().starts_with("READY=1"));

    write(
        dir.path(),
        "log = \"debug\"\nlog-format = \"json\"\nlease = \"9s\"\n",
    );
    running.signal(Signal::HUP);
    let told = manager.told();
    assert!(told.starts_with("RELOADING=1\nMONOTONIC_USEC="), "{told}");
    assert!(manager.told().starts_with("READY=1"));
    let line = |part: &str| -> Value {
        let line = running.errors.find(part).expect("a log line");
        serde_json::from_str(&line).expect("an object")
    };
    let lease = line("takes effect at the next start");
    assert_eq!(
        (&lease["key"], &lease["value"]),
        (&"lease".into(), &"9s".into())
    );
    assert_eq!(line("settings reloaded")["changes"], 2);

    // An invalid file changes nothing, and the server keeps running.
    write(dir.path(), "leese = \"9s\"\n");
    running.signal(Signal::HUP);
    assert!(manager.told().starts_with("RELOADING=1"));
    assert!(manager.told().starts_with("READY=1"));
    let error = line("the settings are unchanged");
    let text = error["error"].as_str().expect("a string");
    assert!(
        text.ends_with("rmd.toml:3: there is no setting leese"),
        "{text}"
    );
}

#[test]
fn rules_removed_from_settings_stay_in_effect_until_restart() {
    let manager = Manager::new();
    let dir = tempfile::tempdir().expect("a directory");
    let rules = dir.path().join("rules.toml");
    std::fs::write(&rules, "[[allow]]\nwho = [\"*\"]\nwhat = [\"read\"]\n").expect("written");
    let with_rules = format!("log = \"info\"\nrules = {rules:?}\n");
    let mut command = configured(dir.path(), &with_rules);
    manager.watch(&mut command);
    let running = Running::start(command);
    assert!(manager.told().starts_with("READY=1"));
    write(dir.path(), "log = \"info\"\n");
    // Reload twice. The warning must also appear the second time, when the file is unchanged.
    for _ in 0..2 {
        running.signal(Signal::HUP);
        assert!(manager.told().starts_with("RELOADING=1"));
        assert!(manager.told().starts_with("READY=1"));
        let line = running.errors.find("the previous rules stay in effect");
        assert!(line.expect("a log line").contains("rules"));
    }
}

#[test]
fn check_config_shows_settings_with_sources_and_opens_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = configured(dir.path(), "lease = \"9s\"\n");
    command
        .args(["--check-config", "--name", "n"])
        .env("RM_DRAIN_TIMEOUT", "1s");
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    let all = objects(&output);
    let of = |key: &str| {
        all.iter()
            .find(|line| line["key"] == key)
            .expect("the setting is shown")
    };
    assert_eq!(
        (&of("lease")["value"], &of("lease")["source"]),
        (&"9s".into(), &"file".into())
    );
    assert_eq!(of("lease")["line"], 3);
    assert_eq!(of("name")["source"], "flag");
    assert_eq!(of("drain-timeout")["from"], "RM_DRAIN_TIMEOUT");
    assert_eq!(of("log")["source"], "default");
    assert!(!dir.path().join("data").exists());

    // Also check a setting whose default depends on an environment variable.
    let mut command = program(&rm_test_support::cli::RMD);
    command.args(["--check-config", "--json"]);
    command.env("STATE_DIRECTORY", "/var/lib/elsewhere");
    command.env_remove("RM_DATA_DIR");
    let all = objects(&finish(command));
    let dir = all.iter().find(|line| line["key"] == "data-dir");
    assert_eq!(
        dir.expect("the setting is shown")["value"],
        "/var/lib/elsewhere"
    );
}

#[test]
fn invalid_settings_exit_with_78_and_give_line_and_hint() {
    let dir = tempfile::tempdir().expect("a directory");
    for (text, why) in [
        ("leese = \"9s\"\n", "rmd.toml:3: there is no setting leese"),
        (
            "lease = \"soon\"\n",
            "rmd.toml:3: lease is invalid: expected a duration",
        ),
        ("http = \"0.0.0.0:0\"\n", "is reachable from other machines"),
        ("log = \"rm_net=loud\"\n", "cannot be used"),
    ] {
        for check in [true, false] {
            let mut command = configured(dir.path(), text);
            command.args(check.then_some("--check-config"));
            let output = finish(command);
            assert_eq!(code(&output), Some(78), "{text}");
            let problem = stderr(&output);
            let problem: Value = serde_json::from_str(problem.trim()).expect("an object");
            assert!(
                problem["error"]
                    .as_str()
                    .is_some_and(|error| error.contains(why)),
                "{problem}"
            );
            assert!(problem["hint"].is_string(), "{problem}");
        }
    }
    assert!(!dir.path().join("data").exists());
}
