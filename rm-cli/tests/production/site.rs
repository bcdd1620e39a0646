//! The machines of the page, which `machines.py` boots.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;
use std::{env, thread};

use rm_test_support::cli::RMCTL;
use rm_test_support::process::{Running, code, finish, program, stderr, stdout};
use rm_test_support::wait::wait_at_most;
use tempfile::TempDir;

use crate::commands;

/// The machines of the page, and one more.
const NAMES: [&str; 6] = [
    "n1.example.org",
    "n2.example.org",
    "n3.example.org",
    "web1.example.org",
    "web2.example.org",
    "n4.example.org",
];

/// The longest wait for a change. An alert fires after more than a minute.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

/// The way in which commands refer to the machines.
#[derive(Clone, Copy)]
pub(crate) enum Addressing {
    Names,
    NamesWithOnlyIpv6,
    Ipv6,
}

impl Addressing {
    fn address(self, index: usize) -> String {
        match self {
            Self::Names => format!("10.54.0.{}", index + 1),
            Self::NamesWithOnlyIpv6 | Self::Ipv6 => format!("fd54::{}", index + 1),
        }
    }

    /// Replaces the names of machines in `text`, if commands use addresses.
    fn translate(self, text: &str) -> String {
        let names = NAMES.iter().enumerate();
        match self {
            Self::Names | Self::NamesWithOnlyIpv6 => text.into(),
            Self::Ipv6 => names.fold(text.into(), |text: String, (index, name)| {
                text.replace(name, &self.address(index))
            }),
        }
    }
}

/// The machines and the management host. Dropping the value kills all their processes.
pub(crate) struct SimulatedSite {
    init: Running,
    world: TempDir,
    addressing: Addressing,
}

impl SimulatedSite {
    pub(crate) fn boot(addressing: Addressing) -> Option<Self> {
        Self::boot_machines(&NAMES, addressing)
    }

    /// Boots only the management host.
    pub(crate) fn boot_one_host() -> Option<Self> {
        Self::boot_machines(&[], Addressing::Names)
    }

    fn boot_machines(names: &[&str], addressing: Addressing) -> Option<Self> {
        let (system, world) = (debian_system()?, tempfile::tempdir().expect("a directory"));
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut init = program("unshare");
        init.args(["--net", "--pid", "--mount-proc", "--kill-child"])
            .arg(python())
            .arg(package.join("tests/production/machines.py"))
            .arg("boot")
            .args([world.path(), &system, &package.join("..")])
            .arg(Path::new(&*RMCTL).parent().expect("a folder"));
        for (index, name) in names.iter().chain(&["management"]).enumerate() {
            let name = addressing.translate(name);
            init.arg(format!("{name}={}", addressing.address(index)));
        }
        let init = Running::start(init);
        if init.lines.next().is_none() {
            let errors: Vec<_> = std::iter::from_fn(|| init.errors.next()).collect();
            panic!("the machines do not start: {}", errors.join("\n"));
        }
        Some(Self {
            init,
            world,
            addressing,
        })
    }

    /// Returns a command that runs one of the commands of `machines.py`.
    fn simulator(&self, name: &str) -> Command {
        let namespaces = format!("/proc/{}/ns", self.init.child.id());
        let mut command = program("timeout");
        command.args(["600", "nsenter"]).args([
            format!("--pid={namespaces}/pid_for_children"),
            format!("--mount={namespaces}/mnt"),
            format!("--net={namespaces}/net"),
        ]);
        command
            .arg(python())
            .arg(self.world.path().join("machines.py"));
        command.arg(name);
        command
    }

    /// Replaces one of the page's machines with an empty one.
    pub(crate) fn erase(&self, name: &str) {
        let index = NAMES.iter().position(|known| *known == name).expect(name);
        let mut power_on = self.simulator("power-on");
        power_on.args([
            self.addressing.translate(name),
            self.addressing.address(index),
        ]);
        assert!(power_on.status().expect("started").success());
    }

    /// Returns a command that runs `script` in the repository on the management host.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let script = format!(
            "set -e; cd ~/repository\n{}",
            self.addressing.translate(script)
        );
        let mut command = self.simulator("run");
        command.args(["management", &script]);
        command
    }

    pub(crate) fn attempt(&self, script: &str) -> Output {
        let output = self.shell(script).stdin(Stdio::null()).output();
        output.expect("started")
    }

    /// Runs a script that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        let output = self.attempt(script);
        let (printed, errors) = (stdout(&output), stderr(&output));
        assert_eq!(code(&output), Some(0), "{script}\n{printed}\n{errors}");
        printed
    }

    /// Runs a script that must fail with `message`.
    #[track_caller]
    pub(crate) fn fail(&self, script: &str, message: &str) {
        let output = self.attempt(script);
        let errors = stderr(&output);
        assert_ne!(code(&output), Some(0), "{script}");
        assert!(errors.contains(message), "{script}\n{errors}");
    }

    /// Runs the ten commands, of which the last is `rmctl doctor`.
    pub(crate) fn install(&self) {
        let printed = self.run(&commands("Install").join("\n"));
        assert!(printed.lines().any(|line| line == "granted"), "{printed}");
    }

    pub(crate) fn wait_for_members(&self, count: usize) {
        wait_at_most(TIMEOUT, "all members are active", || {
            let script = ". ~/locks/admin/env; rmctl --json status";
            let status = stdout(&self.attempt(script));
            let members = format!("\"members\":{count},");
            let is_ready = |line: &&str| line.contains("\"active\"") && line.contains(&members);
            status.lines().filter(is_ready).count() == 3
        });
    }

    /// Waits until the doctor passes. Members notice an etcd server's return after a few seconds.
    pub(crate) fn wait_for_doctor(&self) {
        wait_at_most(TIMEOUT, "the doctor passes", || {
            code(&self.attempt(". ~/locks/admin/env; rmctl doctor")) == Some(0)
        });
    }

    /// Waits until a query of Prometheus returns `value`.
    pub(crate) fn wait_for_metric(&self, query: &str, value: usize) {
        let script = format!("promtool query instant http://localhost:9090 '{query}'");
        wait_at_most(TIMEOUT, &format!("{query} is {value}"), || {
            stdout(&self.attempt(&script)).contains(&format!("=> {value} @"))
        });
    }

    /// Returns the process IDs of the services on the first member and an application host.
    pub(crate) fn processes(&self) -> String {
        self.run(
            "ssh root@n1.example.org 'systemctl show --value -p MainPID rmd etcd | grep .'
             ssh root@web2.example.org systemctl show --value -p MainPID rmd-agent",
        )
    }
}

impl Drop for SimulatedSite {
    fn drop(&mut self) {
        if thread::panicking() {
            for name in NAMES {
                let script =
                    format!("ssh root@{name} journalctl -q -n 15 -u rmd -u etcd -u rmd-agent");
                eprintln!("{}", stdout(&self.attempt(&script)));
            }
        }

        // The control groups would outlive a killed process.
        self.init.close_stdin();
        let _ = self.init.child.wait();
    }
}

/// Returns the interpreter itself, because `python3` may be a wrapper script.
fn python() -> String {
    let mut command = Command::new("python3");
    command.args(["-c", "import sys; print(sys.executable)"]);
    stdout(&finish(command)).trim().into()
}

/// Returns the system that `machines.py root` has created, if this user can boot it.
fn debian_system() -> Option<PathBuf> {
    let default = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/debian");
    let system = env::var_os("RM_DEBIAN_ROOT").map_or(default, PathBuf::from);
    if !system.join("complete").exists() {
        assert!(env::var_os("CI").is_none(), "the Debian system is missing");
        eprintln!("skipped: the Debian system is missing; run `.ci/install machines`");
        return None;
    }

    let mut probe = Command::new("unshare");
    probe.args([
        "--net",
        "--pid",
        "--mount-proc",
        "--cgroup",
        "--fork",
        "true",
    ]);
    if !finish(probe).status.success() {
        eprintln!("skipped: creating namespaces requires root");
        return None;
    }
    system.canonicalize().ok()
}
