//! Tests of the Windows programs of `tests/portable` under Wine, with a Linux server and `rmctl`.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use rm_test_support::cli::Daemon;
use rm_test_support::pki::{CertificateAuthority, Good, Pki};
use rm_test_support::process::{Running, code, finish, program, stderr, stdout};
use rm_test_support::proxy::{Cable, Proxy};

use crate::{prepared, token};

const ROUNDS: usize = 20;

fn windows(name: &str, address: &str) -> Command {
    let mut command = program("wine");
    command
        .arg(prepared().join(name))
        .env("RM_ENDPOINTS", address);
    command
}

fn scenario(name: &str, address: &str) -> Command {
    let mut command = windows("portable-client.exe", address);
    command.arg(name);
    command
}

#[track_caller]
fn next_line(client: &Running) -> String {
    let line = client.lines.next();
    line.unwrap_or_else(|| panic!("the client has exited: {:?}", client.errors.next()))
}

#[track_caller]
fn succeed(command: Command) -> Output {
    let output = finish(command);
    assert!(output.status.success(), "{}", stderr(&output));
    output
}

/// The arguments of an `rmctl` that rewrites the file `tokens`, with its own token as a further line.
const ADD_TOKEN: [&str; 6] = [
    "lock",
    "x",
    "--",
    "sh",
    "-c",
    "old=$(cat tokens); sleep 0.02; printf '%s\\n' $old $RM_FENCE >tokens",
];

/// Asserts that the file `tokens` in `dir` has `count` rising tokens.
#[track_caller]
fn assert_no_update_is_lost(dir: &Path, count: usize) {
    let text = fs::read_to_string(dir.join("tokens")).expect("the file exists");
    let tokens: Vec<u64> = text.lines().map(token).collect();
    assert_eq!(tokens.len(), count, "{text}");
    assert!(
        tokens.is_sorted_by(|earlier, later| earlier < later),
        "{text}"
    );
}

/// Starts a server that requires client certificates.
fn tls_server() -> (Daemon, Pki) {
    let pki = Pki::new();
    let authority = CertificateAuthority::new("ca");
    pki.trust("ca.pem", &[&authority]);
    pki.issue("server", &authority, &["127.0.0.1"], Good::Long);
    pki.issue("client", &authority, &["client"], Good::Long);

    let flags = [
        ("cert", "server.pem"),
        ("key", "server.key"),
        ("client-ca", "ca.pem"),
    ];
    let flags = flags.map(|(flag, file)| format!("--tls-{flag}={}", pki.path(file).display()));
    (
        Daemon::start_with(&flags.each_ref().map(String::as_str)),
        pki,
    )
}

/// Runs a client in the directory of the certificates, so that both systems accept their paths.
fn with_tls(mut command: Command, pki: &Pki) -> Command {
    command.current_dir(pki.path("")).envs([
        ("RM_TLS_CA", "ca.pem"),
        ("RM_TLS_CERT", "client.pem"),
        ("RM_TLS_KEY", "client.key"),
    ]);
    command
}

/// Lets a Windows client and Linux clients take turns in `dir`. Each Linux client has to wait.
fn compete(server: &Daemon, dir: &Path, configure: impl Fn(Command) -> Command) {
    fs::write(dir.join("tokens"), "").expect("written");
    let mut client = Running::start(configure(scenario("count", &server.address)));

    for round in 1..=ROUNDS {
        assert_eq!(next_line(&client), "held");
        if round == ROUNDS {
            fs::write(dir.join("done"), "").expect("written");
        }
        succeed(configure(server.rmctl(&ADD_TOKEN)));
    }

    assert!(client.end().success());
    assert_no_update_is_lost(dir, 2 * ROUNDS);
}

#[test]
fn client_of_the_readme_waits_for_a_linux_holder() {
    let server = Daemon::start();
    let mut holder = server.hold(&["volumes/42"], "echo $RM_FENCE; cat");
    let earlier = token(&next_line(&holder));

    let mut client = Running::start(windows("portable-readme.exe", &server.address));
    server.until_output(&["why", "volumes/42"], |output| {
        stdout(output).contains("1 request waiting")
    });
    holder.close_stdin();

    assert!(token(next_line(&client).trim_start_matches("fencing token:")) > earlier);
    assert!(client.end().success());
}

#[test]
fn lock_type_of_the_readme_conflicts_with_linux_clients_by_its_table() {
    let types = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/platforms/journal.toml");
    let server = Daemon::start_with(&["--lock-types", types]);
    let client = Running::start(scenario("append", &server.address));
    assert_eq!(next_line(&client), "held");

    for (mode, expected) in [("--mode=Append", 0), ("--mode=Read", 1)] {
        let output = server.run(&["lock", "-n", "--type=journal", mode, "x", "--", "true"]);
        assert_eq!(code(&output), Some(expected), "{}", stderr(&output));
    }
}

#[test]
fn competing_clients_lose_no_update_over_tcp() {
    let server = Daemon::start();
    compete(&server, server.dir.path(), |mut command| {
        command.current_dir(&server.dir);
        command
    });
}

#[test]
fn competing_clients_lose_no_update_over_tls() {
    let (server, pki) = tls_server();
    compete(&server, &pki.path(""), |command| with_tls(command, &pki));
}

#[test]
fn burst_of_values_arrives_intact_over_tls() {
    let (server, pki) = tls_server();
    succeed(with_tls(scenario("values", &server.address), &pki));
}

#[test]
fn return_from_main_frees_a_cached_lock() {
    let server = Daemon::start();
    succeed(scenario("leak", &server.address));
    succeed(server.rmctl(&["lock", "-w", "10", "x", "--", "true"]));
}

#[test]
fn renewals_keep_a_lock_for_longer_than_its_lease() {
    let server = Daemon::start_with_lease("2s");
    let client = Running::start(scenario("hold", &server.address));
    next_line(&client);
    assert_eq!(
        code(&server.run(&["lock", "-w", "5", "x", "--", "true"])),
        Some(1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_client_notices_the_lost_lease_and_recovers() {
    let server = Daemon::start_with_lease("2s");
    let proxy = Proxy::to(&server.address).await;
    let mut client = Running::start(scenario("hold", &proxy.endpoint));
    let first = token(&next_line(&client));

    proxy.set(Cable::Held);
    assert_eq!(next_line(&client), "lost");
    let output = succeed(server.rmctl(&["lock", "x", "--", "printenv", "RM_FENCE"]));
    let second = token(&stdout(&output));

    proxy.set(Cable::Good);
    let third = token(&next_line(&client));
    assert!(first < second && second < third, "{first} {second} {third}");
    assert!(client.end().success());
}
