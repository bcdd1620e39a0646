//! Runs Debian's LVM packages on top of our locks, with two hosts that share a volume group.
//!
//! Each host is a mount namespace with an agent and an unmodified `lvmlockd`. The shared disk is a
//! loop device. The kernel needs neither a lock manager nor the device mapper, because LVM is
//! configured to take locks without touching devices.
//!
//! The tests need root privileges and the packages `lvm2` and `lvm2-lockd`. If a requirement is
//! missing, they print a notice and are skipped. In CI, a missing package is a failure.

#![allow(clippy::print_stderr, reason = "a skipped test prints a notice")]

use std::env;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, RMCTL, library};
use rm_test_support::process::{Running, code, finish, program, stderr, stdout};
use rustix::process::Signal;
use tempfile::TempDir;

/// The required programs and the packages that provide them.
const PROGRAMS: [(&str, &str); 4] = [
    ("lvm", "lvm2"),
    ("lvmlockd", "lvm2-lockd"),
    ("losetup", "mount"),
    ("unshare", "util-linux"),
];

/// A disk that all hosts share.
struct Disk {
    device: String,
    _file: TempDir,
}

impl Disk {
    /// Creates the disk. Prints a notice and returns `None` if this machine does not meet the
    /// requirements.
    fn new() -> Option<Self> {
        for (name, package) in PROGRAMS {
            let found = Command::new("sh")
                .args(["-c", &format!("command -v {name}")])
                .output();
            if !found.is_ok_and(|found| found.status.success()) {
                assert!(
                    env::var_os("CI").is_none(),
                    "{name} is missing: install {package}"
                );
                eprintln!("skipped: no {name}: install {package} (Debian)");
                return None;
            }
        }
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("disk");
        let file = fs::File::create(&path).expect("made");
        file.set_len(64 << 20).expect("the file is resized");
        let mut losetup = Command::new("losetup");
        let made = finish({
            losetup.args(["--find", "--show"]).arg(&path);
            losetup
        });
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "true"]);
        if code(&made) != Some(0) || code(&finish(unshare)) != Some(0) {
            eprintln!("skipped: creating loop devices and mounting require root");
            return None;
        }
        Some(Self {
            device: stdout(&made).trim().into(),
            _file: folder,
        })
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let detached = Command::new("losetup")
            .args(["--detach", &self.device])
            .status();
        drop(detached);
    }
}

/// A simulated host with an agent, a private `/run` and an `lvmlockd`.
struct Host {
    lvmlockd: Running,
    world: Running,
    agent: Agent,
    settings: TempDir,
}

impl Host {
    fn new(server: &Daemon, disk: &Disk, lease: &str) -> Self {
        let agent = Agent::with(server, &["--lease", lease, "--dlm", "--dlm-on-lost=kill"]);
        let mut world = program("unshare");
        let script =
            "mount -t tmpfs none /run && mkdir -p /run/lvm && echo ready && exec sleep infinity";
        world.args(["--mount", "sh", "-c", script]);
        let world = Running::start(world);
        assert_eq!(world.lines.next().as_deref(), Some("ready"));
        let settings = tempfile::tempdir().expect("a directory");
        let text = format!(
            "devices {{ filter = [\"a|^{}$|\", \"r|.*|\"] use_devicesfile = 0 hints = \"none\"
              obtain_device_list_from_udev = 0 external_device_info_source = \"none\" }}
            global {{ use_lvmlockd = 1 use_lvmpolld = 0 locking_dir = \"{}/lock\" }}
            backup {{ backup = 0 archive = 0 }}",
            disk.device,
            settings.path().display(),
        );
        fs::write(settings.path().join("lvm.conf"), text).expect("written");
        let lvmlockd = start_lvmlockd(&world, &agent);
        Self {
            lvmlockd,
            world,
            agent,
            settings,
        }
    }

    /// Runs an LVM command.
    fn lvm(&self, command: &str) -> Output {
        let mut lvm = inside(&self.world);
        lvm.env("LVM_SYSTEM_DIR", self.settings.path());
        lvm.env("LVM_SUPPRESS_FD_WARNINGS", "1");
        lvm.arg("lvm").args(command.split(' '));
        // Do not create devices. That is the device mapper's job, and it does not involve locks.
        lvm.args(["--driverloaded", "n"]);
        let output = finish(lvm);
        println!("host {} $ {command}", self.world.child.id());
        print!("{}{}", stdout(&output), stderr(&output));
        output
    }

    fn succeeds(&self, command: &str) -> String {
        let output = self.lvm(command);
        assert_eq!(code(&output), Some(0), "{command}: {}", stderr(&output));
        stdout(&output)
    }

    fn fails(&self, command: &str, why: &str) {
        let output = self.lvm(command);
        assert_ne!(code(&output), Some(0), "{command}");
        assert!(
            stderr(&output).contains(why),
            "{command}: {}",
            stderr(&output)
        );
    }

    /// Simulates a power failure of the host.
    fn kill(&mut self) {
        self.agent.kill();
        self.lvmlockd.signal(Signal::KILL);
        self.lvmlockd.end();
    }
}

/// Returns a command that runs in a host's mount namespace.
fn inside(world: &Running) -> Command {
    let mut command = program("nsenter");
    command.args(["--mount", "--target", &world.child.id().to_string()]);
    command
}

fn start_lvmlockd(world: &Running, agent: &Agent) -> Running {
    let socket: PathBuf = agent.runtime_dir.path().join("rm/dlm.sock");
    let mut lvmlockd = inside(world);
    lvmlockd.args([&RMCTL, "dlm", "--socket"]).arg(socket);
    lvmlockd.args(["exec", "--library"]).arg(library::folder());
    lvmlockd.args(["--", "lvmlockd", "--daemon-debug", "--gl-type", "dlm"]);
    let lvmlockd = Running::start(lvmlockd);
    let started = lvmlockd.errors.find("lvmlockd started");
    assert!(started.is_some(), "lvmlockd should log its startup");
    lvmlockd
}

/// Starts two hosts that share a volume group.
fn two_hosts(server: &Daemon, disk: &Disk, lease: &str) -> (Host, Host) {
    let (one, other) = (
        Host::new(server, disk, lease),
        Host::new(server, disk, lease),
    );
    one.succeeds(&format!("vgcreate --shared vg0 {}", disk.device));
    other.succeeds("vgchange --lockstart vg0");
    (one, other)
}

#[test]
fn volume_active_on_one_host_is_refused_to_the_other() {
    let Some(disk) = Disk::new() else { return };
    let server = Daemon::start_with_lease("15s");
    let (mut one, other) = two_hosts(&server, &disk, "15s");
    one.succeeds("lvcreate -an -Zn -L 8M -n home vg0");
    other.succeeds("lvcreate -an -Zn -L 8M -n mail vg0");
    for host in [&one, &other] {
        let volumes = host.succeeds("lvs --noheadings -o name vg0");
        assert_eq!(
            volumes.split_whitespace().collect::<Vec<_>>(),
            ["home", "mail"]
        );
    }
    one.succeeds("lvchange -aey vg0/home");
    other.fails("lvchange -aey vg0/home", "locked by other host");
    other.fails("lvremove -y vg0/home", "locked by other host");
    other.succeeds("lvchange -aey vg0/mail");

    // The volume stays active after the program that locked it has exited.
    one.lvmlockd.signal(Signal::KILL);
    one.lvmlockd.end();
    other.fails("lvchange -aey vg0/home", "locked by other host");
}

#[test]
fn volumes_of_a_dead_host_are_freed_when_its_lease_expires() {
    let Some(disk) = Disk::new() else { return };
    let server = Daemon::start_with_lease("2s");
    let (mut one, other) = two_hosts(&server, &disk, "2s");
    one.succeeds("lvcreate -an -Zn -L 8M -n home vg0");
    one.succeeds("lvchange -aey vg0/home");
    other.fails("lvchange -aey vg0/home", "locked by other host");
    one.kill();
    let is_free = || code(&other.lvm("lvchange -aey vg0/home")) == Some(0);
    assert!((0..100).any(|_| is_free()), "the lease should have expired");
}

#[test]
fn an_active_volume_stays_locked_when_the_agent_of_its_host_is_stopped() {
    let Some(disk) = Disk::new() else { return };
    let server = Daemon::start();
    let (mut one, other) = two_hosts(&server, &disk, "15s");
    one.succeeds("lvcreate -an -Zn -L 8M -n home vg0");
    one.succeeds("lvchange -aey vg0/home");
    // The second signal skips the wait for holders.
    rm_test_support::process::send(&one.agent.child, Signal::TERM);
    rm_test_support::process::send(&one.agent.child, Signal::INT);
    let ended = one.agent.child.wait().expect("wait succeeds");
    assert_eq!(ended.code(), Some(113));
    other.fails("lvchange -aey vg0/home", "by other host");
}

#[test]
fn volume_group_can_be_removed_and_recreated_after_other_hosts_leave() {
    let Some(disk) = Disk::new() else { return };
    let server = Daemon::start_with_lease("15s");
    let (one, other) = two_hosts(&server, &disk, "15s");
    one.fails("vgremove vg0", "not stopped on other hosts");
    other.succeeds("vgchange --lockstop vg0");
    let is_removed = || code(&one.lvm("vgremove vg0")) == Some(0);
    assert!(
        (0..1000).any(|_| is_removed()),
        "the host never learned that it is alone"
    );
    other.succeeds(&format!("vgcreate --shared vg0 {}", disk.device));
    one.succeeds("vgchange --lockstart vg0");
    one.succeeds("lvcreate -an -Zn -L 8M -n home vg0");
}
