//! Tests of `rmctl setup`. The target `production` installs its files on Debian machines.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Output;

use rm_test_support::cli::schema::{check, schemas};
use rm_test_support::cli::{Daemon, objects, rmctl};
use rm_test_support::process::{Running, TIMEOUT, code, finish, stderr, stdout};
use tempfile::TempDir;

const MEMBER: &str = "members/127.0.0.1";

/// The directory of a cluster with the member 127.0.0.1 and the client `web`.
struct SetupFiles(TempDir);

impl SetupFiles {
    fn empty() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn new() -> Self {
        let this = Self::empty();
        this.run("cluster", &["127.0.0.1"]);
        this.run("client", &["web"]);
        this
    }

    fn path(&self, file: &str) -> String {
        self.0.path().join(file).display().to_string()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).expect(file)
    }

    fn command(&self, name: &str, args: &[&str]) -> std::process::Command {
        rmctl(&[&["--json", "setup", name, &self.path("")], args].concat())
    }

    #[track_caller]
    fn run(&self, name: &str, args: &[&str]) -> Output {
        let output = finish(self.command(name, args));
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
        output
    }

    /// Runs a command that must fail with `exit` and `message`, and change nothing.
    #[track_caller]
    fn refuse(&self, name: &str, args: &[&str], exit: i32, message: &str) {
        let before = self.files("");
        let output = finish(self.command(name, args));
        assert_eq!(code(&output), Some(exit), "{args:?}: {}", stderr(&output));
        assert!(stderr(&output).contains(message), "{}", stderr(&output));
        assert_eq!(self.files(""), before);
    }

    /// Returns the contents of all files whose names end with `suffix`.
    fn files(&self, suffix: &str) -> BTreeMap<PathBuf, String> {
        fn collect(folder: &Path, files: &mut BTreeMap<PathBuf, String>) {
            for entry in fs::read_dir(folder).expect("a folder") {
                let path = entry.expect("an entry").path();
                match fs::read_to_string(&path) {
                    Ok(text) => drop(files.insert(path, text)),
                    Err(_) => collect(&path, files),
                }
            }
        }
        let mut files = BTreeMap::new();
        collect(self.0.path(), &mut files);
        files.retain(|path, _| path.to_string_lossy().ends_with(suffix));
        files
    }

    /// Returns the flags `--KIND-ca`, `--KIND-cert` and `--KIND-key`.
    fn flags(&self, kind: &str, ca: &str, stem: &str) -> Vec<String> {
        vec![
            format!("--{kind}-ca={}", self.path(ca)),
            format!("--{kind}-cert={}.pem", self.path(stem)),
            format!("--{kind}-key={}.key", self.path(stem)),
        ]
    }

    /// Starts a server with the default rules and the certificate `stem`.
    fn serve(&self, stem: &str, more: &[String]) -> Daemon {
        let mut flags = self.flags("tls", "ca.pem", stem);
        flags.push(format!("--tls-client-ca={}", self.path("ca.pem")));
        flags.push(format!("--rules={}", self.path("rules.toml")));
        let flags: Vec<_> = flags.iter().chain(more).map(String::as_str).collect();
        Daemon::start_with(&[&["--name", "n1"], &flags[..]].concat())
    }

    fn serve_as_member(&self) -> Daemon {
        self.serve(&format!("{MEMBER}/rmd"), &[])
    }

    /// Runs `rmctl` with the certificate `stem`.
    fn call(&self, server: &Daemon, stem: &str, args: &[&str]) -> Output {
        let flags = self.flags("tls", "ca.pem", stem);
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        server.run(&[&flags, args].concat())
    }
}

const LOCK: [&str; 4] = ["lock", "x", "--", "true"];
const RELEASE: [&str; 5] = ["release", "--force", "--reason", "test", "x"];

#[test]
fn only_the_administrator_can_operate_whatever_a_client_is_called() {
    let files = SetupFiles::new();
    let names = ["web", "admin", "member", "127.0.0.1"];
    files.run("client", &[&names[..], &["--no-agent"]].concat());
    let server = files.serve_as_member();
    for name in names {
        let call = |args: &[&str]| files.call(&server, &format!("clients/{name}/client"), args);
        assert_eq!(code(&call(&LOCK)), Some(0), "{name}");
        assert_eq!(code(&call(&RELEASE)), Some(77), "{name}");
        assert_eq!(code(&call(&["drain", "n1"])), Some(77), "{name}");
    }
    assert_eq!(code(&files.call(&server, "admin/admin", &RELEASE)), Some(0));
}

#[test]
fn a_client_certificate_is_not_valid_for_a_server() {
    let files = SetupFiles::new();
    files.run("client", &["127.0.0.1", "--no-agent"]);
    let server = files.serve("clients/127.0.0.1/client", &[]);
    let output = files.call(&server, "admin/admin", &LOCK);
    assert_eq!(code(&output), Some(77), "{}", stderr(&output));
}

#[cfg(feature = "etcd")]
fn start_etcd(files: &SetupFiles) -> Option<rm_net::testing::Etcd> {
    let path = |file| PathBuf::from(files.path(&format!("{MEMBER}/{file}")));
    rm_net::testing::Etcd::start_tls(&path("etcd-ca.pem"), &path("etcd.pem"), &path("etcd.key"))
}

#[cfg(feature = "etcd")]
#[test]
fn neither_a_client_nor_the_administrator_can_act_as_a_member() {
    let files = SetupFiles::new();
    files.run("client", &["127.0.0.1", "--no-agent"]);
    let Some(etcd) = start_etcd(&files) else {
        return;
    };
    let mut flags = files.flags("etcd", "etcd-ca.pem", &format!("{MEMBER}/etcd"));
    flags.push(format!("--coordinator=etcd={}", etcd.endpoint()));
    let member = format!("{MEMBER}/rmd");
    let server = files.serve(&member, &flags);
    assert_eq!(code(&files.call(&server, &member, &LOCK)), Some(0));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let connect_as_member = |stem: &str| {
        let file = |extension| files.path(&format!("{stem}.{extension}"));
        let tls = rm_net::TlsFiles::default().ca(files.path("ca.pem"));
        let tls = rm_net::TlsConfig::load(tls.identity(file("pem"), file("key")));
        let builder = rm_net::Client::builder()
            .endpoint(&server.address)
            .name("n1");
        runtime.block_on(builder.tls(tls.expect("loaded")).connect())
    };
    for stem in [
        "clients/web/client",
        "clients/127.0.0.1/client",
        "admin/admin",
    ] {
        let error = connect_as_member(stem).expect_err(stem).to_string();
        assert!(
            error.contains("no [[allow]] rule") && error.contains(" member"),
            "{error}"
        );
    }
}

#[cfg(feature = "etcd")]
#[test]
fn etcd_accepts_only_certificates_of_its_own_ca() {
    let files = SetupFiles::new();
    let Some(etcd) = start_etcd(&files) else {
        return;
    };
    let can_write = |stem: &str| {
        let mut command = rm_test_support::cli::rmd(Path::new(&files.path("data")));
        command.arg(format!("--coordinator=etcd={}", etcd.endpoint()));
        command.args(files.flags("etcd", "etcd-ca.pem", stem));
        command.arg("--confirm-stopped");
        finish(command).status.success()
    };
    assert!(can_write(&format!("{MEMBER}/etcd")));
    assert!(!can_write("clients/web/client"));
    assert!(!can_write("admin/admin"));
}

#[test]
fn files_with_keys_are_readable_only_by_their_owner() {
    let (machines, secrets) = (SetupFiles::new(), SetupFiles::empty());
    let shared = fs::Permissions::from_mode(0o644);
    fs::set_permissions(machines.path("ca.key"), shared).expect("changed");
    machines.run("renew", &[]);
    secrets.run("kubernetes", &[]);
    secrets.run("client", &["billing"]);
    let mut files = machines.files("");
    files.extend(secrets.files(""));
    files.retain(|_, text| text.contains("PRIVATE KEY"));
    assert_eq!(files.len(), 15);
    for path in files.keys() {
        let mode = path.metadata().expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{}", path.display());
    }
}

#[test]
fn a_repeated_command_keeps_keys_and_edited_settings() {
    let files = SetupFiles::new();
    for suffix in [".toml", ".env"] {
        for path in files.files(suffix).keys() {
            fs::write(path, "edited").expect("written");
        }
    }
    let kept = || [".key", "ca.pem", ".toml", ".env"].map(|suffix| files.files(suffix));
    let before = kept();
    files.run("cluster", &["127.0.0.1"]);
    files.run("client", &["web."]);
    files.run("renew", &[]);
    assert_eq!(kept(), before);
}

#[test]
fn renewal_extends_every_certificate_and_running_servers_accept_them() {
    let files = SetupFiles::empty();
    let first = objects(&files.run("cluster", &["127.0.0.1", "--days", "1"]));
    files.run("client", &["web", "--days", "1"]);
    let server = files.serve_as_member();
    let renewed = objects(&files.run("renew", &[]));
    assert_eq!(renewed.len(), 4);
    for line in &renewed {
        check("setup", &schemas("setup"), line);
        assert!(line["expires"].as_str() > first[0]["expires"].as_str());
    }
    let output = files.call(&server, "clients/web/client", &LOCK);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn a_repeated_command_completes_an_interrupted_run() {
    let files = SetupFiles::empty();
    files.run("cluster", &["127.0.0.1"]);
    let (all, key) = (files.files(""), files.read("ca.key"));
    for kept in [&["ca.key"][..], &["ca.key", "setup.json", "rmd.key"]] {
        for path in all.keys() {
            if !kept.iter().any(|it| path.to_string_lossy().ends_with(it)) {
                fs::remove_file(path).expect("removed");
            }
        }
        // An empty folder cannot exist before the record.
        drop(fs::remove_dir(files.path(MEMBER)));
        drop(fs::remove_dir(files.path("members")));
        drop(fs::remove_dir(files.path("admin")));
        files.run("cluster", &["127.0.0.1"]);
        assert!(files.files("").keys().eq(all.keys()));
        assert_eq!(files.read("ca.key"), key);
    }
    let server = files.serve_as_member();
    assert_eq!(code(&files.call(&server, "admin/admin", &LOCK)), Some(0));
}

#[test]
fn concurrent_commands_share_one_ca() {
    let files = SetupFiles::empty();
    let runs = [(); 4].map(|()| Running::start(files.command("cluster", &["127.0.0.1"])));
    for mut run in runs {
        assert_eq!(run.end().code(), Some(0));
    }
    let server = files.serve_as_member();
    assert_eq!(code(&files.call(&server, "admin/admin", &LOCK)), Some(0));
}

#[test]
fn a_lost_damaged_or_exchanged_ca_key_is_not_replaced() {
    let files = SetupFiles::new();
    for text in ["", &files.read("etcd-ca.key")] {
        fs::write(files.path("ca.key"), text).expect("written");
        files.refuse("renew", &[], 73, "backup");
    }
    fs::remove_file(files.path("ca.key")).expect("removed");
    files.refuse("cluster", &["127.0.0.1"], 73, "backup");
}

#[test]
fn lost_access_rules_are_not_replaced_by_the_defaults() {
    let files = SetupFiles::new();
    fs::remove_file(files.path("rules.toml")).expect("removed");
    files.refuse("renew", &[], 73, "rules.toml");
}

#[test]
fn a_directory_with_other_contents_is_refused() {
    let files = SetupFiles::new();
    files.refuse("cluster", &["n2"], 73, "rmctl setup member");
    files.refuse("kubernetes", &[], 73, "127.0.0.1");
    let other = SetupFiles::empty();
    other.refuse("client", &["web"], 73, "rmctl setup cluster");
    fs::write(other.path("deploy"), "mine").expect("written");
    other.refuse("cluster", &["n1"], 73, "empty directory");
}

#[test]
fn invalid_names_are_refused() {
    let files = SetupFiles::empty();
    let long = "a".repeat(64);
    for name in [
        "",
        "..",
        "a/b",
        "*",
        "n1:7600",
        "root@n1",
        "a,b",
        "a b",
        "é",
        "0.0.0.0",
        "10.0.0.256",
        &long,
    ] {
        files.refuse("cluster", &[name], 64, "HOST");
    }
    files.refuse("cluster", &["n1", "n2", "N1"], 64, "twice");
    files.refuse("cluster", &["10.0.0.1", "fd00::2"], 64, "IPv6");
    files.refuse("kubernetes", &["--release", "Locks"], 64, "lowercase");
    files.refuse("client", &["Billing"], 64, "lowercase");
}

#[test]
fn a_machine_cannot_run_both_a_member_and_an_agent() {
    let files = SetupFiles::new();
    files.refuse("client", &["db", "127.0.0.1"], 64, "--no-agent");
    files.refuse("member", &["web"], 64, "runs an agent");
}

#[test]
fn secrets_hold_the_certificates_but_no_ca_key() {
    let files = SetupFiles::empty();
    let issued = objects(&files.run("kubernetes", &["--release", "a", "--namespace", "b"]));
    let identities: Vec<_> = issued.iter().map(|line| &line["identity"]).collect();
    assert_eq!(
        identities,
        ["a-0.a.b.svc", "a-0.a.b.svc", "client", "admin"]
    );
    let secrets = files.read("secrets.yaml").replace("\n    ", "\n");
    let roles = ["member", "etcd", "client", "admin"];
    for (secret, role) in secrets.split("\n---\n").zip(roles) {
        let ca = if role == "etcd" { "etcd-ca" } else { "ca" };
        assert!(secret.contains(&format!("name: a-{role}-tls\n")), "{role}");
        let own = format!("{role}/{role}");
        for file in [
            format!("{ca}.pem"),
            format!("{own}.pem"),
            format!("{own}.key"),
        ] {
            assert!(secret.contains(files.read(&file).trim()), "{file}");
        }
    }
    assert_eq!(secrets.matches("BEGIN PRIVATE KEY").count(), 4);
}

#[test]
fn replaced_member_disappears_from_all_settings() {
    let files = SetupFiles::empty();
    files.run("cluster", &["n1", "n2", "n3"]);
    files.run("client", &["web"]);
    let old = files.read("members/n2/rmd.toml");
    fs::write(
        files.path("members/n2/rmd.toml"),
        format!("lease = 30\n{old}"),
    )
    .unwrap();

    files.run("member", &["n4", "--replace", "n2"]);
    files.run("renew", &[]);
    assert!(
        files
            .read("members/n4/rmd.toml")
            .starts_with("lease = 30\n")
    );
    assert!(
        files
            .read("members/n4/etcd.env")
            .contains("n4=https://n4:2380")
    );
    for (path, text) in files.files("") {
        let is_retired = path.starts_with(files.path("retired"));
        assert!(
            is_retired || !(text.contains("n2:") || text.contains("\"n2\"")),
            "{path:?}"
        );
    }
}

#[test]
fn corrected_replacement_still_retires_the_first_machine() {
    let files = SetupFiles::empty();
    files.run("cluster", &["n1", "n2", "n3"]);
    files.run("member", &["n44", "--replace", "n3"]);
    for _ in 0..2 {
        files.run("member", &["n4", "--replace", "n44"]);
        assert_eq!(files.read("members/n4/replaces"), "n3\nn44\n");
    }
}

#[test]
fn added_member_gets_the_lease_of_the_cluster() {
    let files = SetupFiles::empty();
    files.run("cluster", &["n1"]);
    let settings = format!("lease = 30\n{}", files.read("members/n1/rmd.toml"));
    fs::write(files.path("members/n1/rmd.toml"), settings).unwrap();

    files.run("member", &["n2"]);
    assert!(
        files
            .read("members/n2/rmd.toml")
            .starts_with("lease = 30\n")
    );
}

#[test]
fn replacement_needs_a_member_and_an_unused_machine() {
    let files = SetupFiles::empty();
    files.run("cluster", &["n1", "n2", "n3"]);
    files.refuse(
        "member",
        &["n4", "--replace", "n5"],
        64,
        "n5 is not a member",
    );
    files.refuse(
        "member",
        &["n1", "--replace", "n2"],
        64,
        "n1 is already in use",
    );
}

#[test]
fn deploy_refuses_two_packages() {
    let files = SetupFiles::new();
    let mut deploy = std::process::Command::new(files.path("deploy"));
    deploy.args(["--package", "rmd_1.deb", "rmd_2.deb"]);
    assert!(stderr(&finish(deploy)).contains("two packages"));
}

#[test]
fn server_reports_an_expiring_client_until_that_client_has_reloaded_its_certificate() {
    let files = SetupFiles::new();
    files.run("client", &["web", "--days", "1"]);
    let server = files.serve_as_member();
    let mut holder = server.rmctl(&["hold", "x"]);
    holder.args(files.flags("tls", "ca.pem", "clients/web/client"));
    let holder = Running::start(holder);
    assert!(holder.lines.find("held").is_some());

    let is_reported = || {
        let doctor = files.call(&server, "admin/admin", &["doctor"]);
        stdout(&doctor).contains("the certificate of the client rm://client/web at 127.0.0.1")
    };
    assert!(is_reported());

    files.run("renew", &[]);
    let started = std::time::Instant::now();
    while is_reported() {
        assert!(started.elapsed() < TIMEOUT, "the warning remains");
    }
}
