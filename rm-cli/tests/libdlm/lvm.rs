//! LVM itself, from Debian's packages, over locks of ours: two hosts share a volume group.
//!
//! A host is a mount namespace with an agent and an unchanged `lvmlockd`; the shared disk is a loop device. The kernel needs no
//! lock manager, and no device mapper: LVM is told to take locks and to leave devices alone.
//!
//! It needs the packages `lvm2` and `lvm2-lockd`, and the rights of root. Where something is missing, the tests say so and are
//! skipped; in CI the packages have to be there.

#![allow(clippy::print_stderr, reason = "a test that is skipped says so")]

use std::env;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, RMCTL, library};
use rm_test_support::process::{Running, code, finish, program, stderr, stdout};
use rustix::process::Signal;
use tempfile::TempDir;

/// The programs that have to be there, with the packages that have them.
const PROGRAMS: [(&str, &str); 4] = [
    ("lvm", "lvm2"),
    ("lvmlockd", "lvm2-lockd"),
    ("losetup", "mount"),
    ("unshare", "util-linux"),
];

/// A disk that all hosts see.
struct Disk {
    device: String,
    _file: TempDir,
}

impl Disk {
    /// `None`: it cannot be had here, which was said.
    fn new() -> Option<Self> {
        for (name, package) in PROGRAMS {
            let found = Command::new("sh")
                .args(["-c", &format!("command -v {name}")])
                .output();
            if !found.is_ok_and(|found| found.status.success()) {
                assert!(
                    env::var_os("CI").is_none(),
                    "there is no {name}: install {package}"
                );
                eprintln!("skipped: no {name}: install {package} (Debian)");
                return None;
            }
        }
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("disk");
        let file = fs::File::create(&path).expect("made");
        file.set_len(64 << 20).expect("there is room");
        let mut losetup = Command::new("losetup");
        let made = finish({
            losetup.args(["--find", "--show"]).arg(&path);
            losetup
        });
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "true"]);
        if code(&made) != Some(0) || code(&finish(unshare)) != Some(0) {
            eprintln!("skipped: no rights to make loop devices and to mount: run it as root");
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

/// A host: its agent, its own `/run`, and its `lvmlockd`.
struct Host {
    lvmlockd: Running,
    world: Running,
    agent: Agent,
    settings: TempDir,
}

impl Host {
    fn new(server: &Daemon, disk: &Disk, lease: &str) -> Self {
        let agent = Agent::with(server, lease, &["--dlm"]);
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

    /// Runs a command of LVM.
    fn lvm(&self, command: &str) -> Output {
        let mut lvm = inside(&self.world);
        lvm.env("LVM_SYSTEM_DIR", self.settings.path());
        lvm.env("LVM_SUPPRESS_FD_WARNINGS", "1");
        lvm.arg("lvm").args(command.split(' '));
        // No device is made: that is the device mapper's, which knows nothing of locks.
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

    /// Ends the host as a power failure does.
    fn kill(&mut self) {
        self.agent.kill();
        self.lvmlockd.signal(Signal::KILL);
        self.lvmlockd.end();
    }
}

/// A command in the world of a host.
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
    assert!(started.is_some(), "it says so");
    lvmlockd
}

/// Two hosts with a volume group.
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
fn two_hosts_share_a_volume_group_and_what_is_active_on_one_is_refused_to_the_other() {
    let Some(disk) = Disk::new() else { return };
    let server = Daemon::start();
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

    // The volume stays active when the program that took its lock is gone.
    one.lvmlockd.signal(Signal::KILL);
    one.lvmlockd.end();
    other.fails("lvchange -aey vg0/home", "locked by other host");
}

#[test]
fn volumes_of_a_host_that_died_are_free_when_its_lease_is_over() {
    let Some(disk) = Disk::new() else { return };
    let server = Daemon::start_with_lease("2s");
    let (mut one, other) = two_hosts(&server, &disk, "2s");
    one.succeeds("lvcreate -an -Zn -L 8M -n home vg0");
    one.succeeds("lvchange -aey vg0/home");
    other.fails("lvchange -aey vg0/home", "locked by other host");
    one.kill();
    let is_free = || code(&other.lvm("lvchange -aey vg0/home")) == Some(0);
    assert!((0..100).any(|_| is_free()), "the lease is over by then");
}

#[test]
fn an_active_volume_stays_locked_when_the_agent_of_its_host_is_stopped() {
    let Some(disk) = Disk::new() else { return };
    let server = Daemon::start_with_lease("120s");
    let (mut one, other) = two_hosts(&server, &disk, "15s");
    one.succeeds("lvcreate -an -Zn -L 8M -n home vg0");
    one.succeeds("lvchange -aey vg0/home");
    // The second signal skips the wait for holders.
    rm_test_support::process::send(&one.agent.child, Signal::TERM);
    rm_test_support::process::send(&one.agent.child, Signal::INT);
    let ended = one.agent.child.wait().expect("waited for");
    assert_eq!(ended.code(), Some(113));
    other.fails("lvchange -aey vg0/home", "by other host");
}

#[test]
fn a_volume_group_is_removed_when_the_others_have_left_it_and_its_name_can_be_used_again() {
    let Some(disk) = Disk::new() else { return };
    let server = Daemon::start();
    let (one, other) = two_hosts(&server, &disk, "15s");
    one.fails("vgremove vg0", "not stopped on other hosts");
    other.succeeds("vgchange --lockstop vg0");
    let is_removed = || code(&one.lvm("vgremove vg0")) == Some(0);
    assert!((0..1000).any(|_| is_removed()), "it hears that it is alone");
    other.succeeds(&format!("vgcreate --shared vg0 {}", disk.device));
    one.succeeds("vgchange --lockstart vg0");
    one.succeeds("lvcreate -an -Zn -L 8M -n home vg0");
}
