//! Runs the commands of `docs/operations/production.md` on simulated Debian machines, which
//! `machines.py` provides.
//!
//! A new cluster waits for up to 75 s before it grants a lock, so each test takes one cluster
//! through several steps. The tests need root privileges, Debian's tools, etcd and Prometheus. If a
//! requirement is missing, they print a notice and are skipped. In CI, a missing program is a
//! failure.

#![allow(clippy::print_stderr, reason = "a skipped test prints a notice")]

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::{env, thread};

use rm_test_support::cli::RMCTL;
use rm_test_support::process::{Running, code, finish, program, stderr, stdout};
use tempfile::TempDir;

use crate::wait_until;

const PAGE: &str = include_str!("../../../../docs/operations/production.md");

/// The machines of the page, and one more.
const NAMES: [&str; 6] = [
    "n1.example.org",
    "n2.example.org",
    "n3.example.org",
    "web1.example.org",
    "web2.example.org",
    "n4.example.org",
];

const DEPLOY_PACKAGE: &str = "~/locks/deploy --package target/debian/rmd_*.deb";

/// Returns the commands in the code blocks of one section of the page.
fn commands(heading: &str) -> Vec<&'static str> {
    let section = PAGE.split("\n## ").find(|it| it.starts_with(heading));
    let blocks = section.expect(heading).split("```sh\n").skip(1);
    let lines = |block: &'static str| block.lines().take_while(|line| *line != "```");
    blocks.flat_map(lines).collect()
}

/// The way in which commands refer to the machines.
#[derive(Clone, Copy)]
enum Addressing {
    Names,
    Ipv6,
}

impl Addressing {
    fn address(self, index: usize) -> String {
        match self {
            Self::Names => format!("10.54.0.{}", index + 1),
            Self::Ipv6 => format!("fd54::{}", index + 1),
        }
    }

    /// Replaces the names of machines in `text`, if commands use addresses.
    fn translate(self, text: &str) -> String {
        let names = NAMES.iter().enumerate();
        match self {
            Self::Names => text.into(),
            Self::Ipv6 => names.fold(text.into(), |text: String, (index, name)| {
                text.replace(name, &self.address(index))
            }),
        }
    }
}

/// The machines and the management host. Dropping the value kills all their processes.
struct SimulatedSite {
    init: Running,
    world: TempDir,
    addressing: Addressing,
}

impl SimulatedSite {
    fn boot(addressing: Addressing) -> Option<Self> {
        // The overlays of the machines would hide a directory in /var.
        let world = tempfile::tempdir_in("/tmp").expect("a directory");
        if !can_simulate(world.path(), addressing) {
            return None;
        }
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut init = program("unshare");
        init.args(["--net", "--pid", "--mount-proc", "--kill-child"])
            .arg(python())
            .arg(package.join("tests/promises/production/machines.py"))
            .arg("boot")
            .args([world.path(), &package.join("..")])
            .arg(Path::new(&*RMCTL).parent().expect("a folder"));
        for (index, name) in NAMES.iter().chain(&["management"]).enumerate() {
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
        command.arg(self.world.path().join("bin").join(name));
        command
    }

    /// Returns a command that runs `script` in the repository on the management host.
    fn shell(&self, script: &str) -> Command {
        let (world, script) = (self.world.path(), self.addressing.translate(script));
        let script = format!("set -e; cd {}/repository\n{script}", world.display());
        let mut command = self.simulator("ssh");
        command.args(["root@management", &script]);
        command
    }

    fn attempt(&self, script: &str) -> Output {
        let output = self.shell(script).stdin(Stdio::null()).output();
        output.expect("started")
    }

    /// Runs a script that must succeed, and returns its standard output.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let output = self.attempt(script);
        let (printed, errors) = (stdout(&output), stderr(&output));
        assert_eq!(code(&output), Some(0), "{script}\n{printed}\n{errors}");
        printed
    }

    /// Runs a script that must fail with `message`.
    #[track_caller]
    fn fail(&self, script: &str, message: &str) {
        let output = self.attempt(script);
        let errors = stderr(&output);
        assert_ne!(code(&output), Some(0), "{script}");
        assert!(errors.contains(message), "{script}\n{errors}");
    }

    /// Runs the ten commands, of which the last is `rmctl doctor`.
    fn install(&self) {
        let printed = self.run(&commands("Install").join("\n"));
        assert!(printed.lines().any(|line| line == "granted"), "{printed}");
    }

    fn wait_for_members(&self, count: usize) {
        wait_until("all members are active", || {
            let script = ". ~/locks/admin/env; rmctl --json status";
            let status = stdout(&self.attempt(script));
            let members = format!("\"members\":{count},");
            let is_ready = |line: &&str| line.contains("\"active\"") && line.contains(&members);
            status.lines().filter(is_ready).count() == 3
        });
    }

    /// Waits until the doctor passes. Members notice an etcd server's return after a few seconds.
    fn wait_for_doctor(&self) {
        wait_until("the doctor passes", || {
            code(&self.attempt(". ~/locks/admin/env; rmctl doctor")) == Some(0)
        });
    }

    /// Waits until a query of Prometheus returns `value`.
    fn wait_for_metric(&self, query: &str, value: usize) {
        let script = format!("../debian/promtool query instant http://localhost:9090 '{query}'");
        wait_until(&format!("{query} is {value}"), || {
            stdout(&self.attempt(&script)).contains(&format!("=> {value} @"))
        });
    }

    /// Returns the process IDs of the services on the first member and an application host.
    fn processes(&self) -> String {
        self.run(
            "for h in n1.example.org web2.example.org; do ssh root@$h 'grep . /run/units/*'; done",
        )
    }
}

impl Drop for SimulatedSite {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", stdout(&self.attempt("tail -n 15 ../logs/*")));
        }
    }
}

/// Returns the interpreter itself, because `python3` may be a wrapper script.
fn python() -> String {
    let mut command = Command::new("python3");
    command.args(["-c", "import sys; print(sys.executable)"]);
    stdout(&finish(command)).trim().into()
}

fn can_simulate(world: &Path, addressing: Addressing) -> bool {
    let succeeds = |script: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(world);
        finish(command).status.success()
    };
    let address = addressing.address(0);
    let namespaces = format!(
        "[ $(id -u) = 0 ] && unshare --net --pid --mount-proc --fork sh -ec '
         ip link add switch type bridge; ip link add port type veth
         ip address add {address} dev port
         mount -t tmpfs test $PWD; cd $PWD; mkdir upper work
         mount -t overlay -o lowerdir=/etc,upperdir=$PWD/upper,workdir=$PWD/work test /etc'"
    );
    let etcd = "\"${RM_ETCD:-etcd}\"";
    for name in [etcd, "prometheus", "promtool", "python3", "dpkg", "ip"] {
        if !succeeds(&format!("command -v {name}")) {
            assert!(env::var_os("CI").is_none(), "{name} is missing");
            eprintln!("skipped: {name} is missing");
            return false;
        }
    }
    let is_allowed = succeeds(&namespaces);
    if !is_allowed {
        eprintln!("skipped: creating namespaces and overlays requires root");
    }
    is_allowed
}

#[test]
fn the_installation_has_at_most_ten_commands_and_ends_with_the_doctor() {
    let commands = commands("Install");
    assert!(commands.len() <= 10, "{commands:#?}");
    assert!(!commands.iter().any(|line| line.contains([';', '&', '|'])));
    assert_eq!(commands.last(), Some(&"rmctl doctor"));
}

#[test]
fn the_page_yields_a_monitored_cluster_whose_holders_survive_maintenance() {
    let Some(site) = SimulatedSite::boot(Addressing::Names) else {
        return;
    };
    site.install();
    // Three members, their etcd servers and two agents.
    site.wait_for_metric("sum(up)", 8);
    keys_are_private_and_the_group_can_lock(&site);

    let mut holder = Running::start(site.shell("ssh root@web1.example.org rmctl hold a b c d e f"));
    assert!(holder.lines.find("held").is_some());
    renewal_restarts_nothing(&site);
    invalid_rules_are_not_installed(&site);
    invalid_agent_settings_are_not_installed(&site);
    changed_settings_restart_the_services(&site);
    site.fail("ssh root@web2.example.org rmctl lock -n a -- true", "'a'");
    holder.close_stdin();
    assert_eq!(holder.end().code(), Some(0), "the holder lost a lock");

    a_denied_client_cannot_lock(&site);
    site.wait_for_doctor();
}

#[test]
fn a_cluster_of_addresses_replaces_a_lost_machine_and_grows() {
    let Some(site) = SimulatedSite::boot(Addressing::Ipv6) else {
        return;
    };
    site.install();

    let lost = site.addressing.address(0);
    let mut power_on = site.simulator("power-on");
    power_on.args([&lost, &lost]);
    assert_eq!(code(&finish(power_on)), Some(0));
    site.run("echo '# Changed.' >>~/locks/members/n2.example.org/etcd.env");
    site.fail(
        "~/locks/deploy n2.example.org",
        "another etcd server is down",
    );
    let printed = site.run(&format!("{DEPLOY_PACKAGE} n1.example.org"));
    assert!(printed.contains("replacing the etcd server"), "{printed}");
    site.wait_for_members(3);

    site.run("rmctl setup member ~/locks n4.example.org");
    site.run("ssh root@n4.example.org 'mkdir /etc/rm; echo lease = 5 >/etc/rm/rmd.toml'");
    let deploy = format!("{DEPLOY_PACKAGE} --user ada n4.example.org");
    site.fail(&deploy, "already has settings");
    site.run("ssh root@n4.example.org rm /etc/rm/rmd.toml");
    site.run(&deploy);
    // The script has waited for the new member.
    let status =
        site.run(". ~/locks/admin/env; rmctl --json --endpoints '[n4.example.org]:7600' status");
    assert!(status.contains("\"active\""), "{status}");
    site.wait_for_members(4);

    site.run("rmctl setup cluster ~/other n2.example.org");
    site.fail("~/other/deploy", "this machine is members/");
    site.run("ssh root@web2.example.org rmctl lock -w 120 hello -- true");
    site.wait_for_doctor();
}

fn keys_are_private_and_the_group_can_lock(site: &SimulatedSite) {
    let find = "find /etc/rm /etc/credstore -name \\*.key -printf \"%m %u\\n\"";
    let keys = site.run(&format!("ssh root@n1.example.org '{find}'"));
    assert_eq!(keys, "600 etcd\n600 root\n600 root\n");
    let lock = "setpriv --reuid ada --regid ada --init-groups rmctl lock -w 120 mine -- true";
    let lock = format!("ssh root@web2.example.org 'cd /; {lock}'");
    site.run("ssh root@web2.example.org 'userdel ada; useradd --user-group ada'");
    site.fail(&lock, "agent.sock");
    site.run("ssh root@web2.example.org usermod --append --groups rm ada");
    site.run(&lock);
}

fn renewal_restarts_nothing(site: &SimulatedSite) {
    let read = "ssh root@n1.example.org cat /etc/rm/rmd.pem";
    let (certificate, processes) = (site.run(read), site.processes());
    site.run(&commands("Renew").join("\n"));
    assert_ne!(site.run(read), certificate);
    assert_eq!(site.processes(), processes);
}

fn invalid_rules_are_not_installed(site: &SimulatedSite) {
    site.run("echo nonsense >>~/locks/rules.toml");
    site.fail("~/locks/deploy", "stopped at n1.example.org");
    site.run("sed -i /nonsense/d ~/locks/rules.toml");
    site.run("ssh root@n1.example.org cat /etc/rm/rules.toml | cmp - ~/locks/rules.toml");
}

fn invalid_agent_settings_are_not_installed(site: &SimulatedSite) {
    let file = "~/locks/clients/web1.example.org/agent.env";
    site.run(&format!("echo RM_LEASE=x >>{file}"));
    site.fail("~/locks/deploy web1.example.org", "are invalid");
    site.run(&format!("sed -i /RM_LEASE/d {file}"));
}

fn changed_settings_restart_the_services(site: &SimulatedSite) {
    let before = site.processes();
    // The holder's agent keeps running, because its restart has a deadline that a busy machine can
    // miss.
    let files = "members/*/rmd.toml members/*/etcd.env clients/web2.*/agent.env";
    site.run(&format!(
        "cd ~/locks; sed -i '1a # Changed.' {files}; ./deploy"
    ));
    let after = site.processes();
    let is_new = |line| !before.lines().any(|old| old == line);
    assert!(after.lines().all(is_new), "{before}{after}");
    site.wait_for_members(3);
}

fn a_denied_client_cannot_lock(site: &SimulatedSite) {
    let rule = "[[deny]]\nwho = [\"rm://client/billing\"]\nwhat = [\"read\"]";
    let lock = ". ~/locks/clients/billing/env; rmctl lock -w 120 invoices -- true";
    site.run("rmctl setup client ~/locks billing --no-agent");
    site.run(lock);
    site.run(&format!(
        "echo '{rule}' >>~/locks/rules.toml; ~/locks/deploy"
    ));
    wait_until("the rule applies", || code(&site.attempt(lock)) == Some(77));
}
