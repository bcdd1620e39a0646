//! Tests of the TLS and Unix socket flags of both programs, with real processes.

use std::fs::Permissions;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, RMD, rmctl, rmd};
use rm_test_support::pki::{CertificateAuthority, Good, Pki, SelfSigned};
use rm_test_support::process::{Running, code, finish, program, stderr, stdout};

/// Creates certificates for a server and a client that trust each other.
fn pki() -> Pki {
    let (pki, authority) = (Pki::new(), CertificateAuthority::new("first"));
    pki.trust("ca.pem", &[&authority]);
    pki.issue(
        "server",
        &authority,
        &["127.0.0.1", "localhost"],
        Good::Long,
    );
    pki.issue("client", &authority, &["spiffe://test/client"], Good::Long);
    pki
}

fn daemon(pki: &Pki, more: &[&str]) -> Daemon {
    let file = |name: &str| pki.path(name).display().to_string();
    let (cert, key, ca) = (file("server.pem"), file("server.key"), file("ca.pem"));
    let mut args = vec![
        "--tls-cert",
        &cert,
        "--tls-key",
        &key,
        "--tls-client-ca",
        &ca,
    ];
    args.extend(more);
    Daemon::start_with(&args)
}

/// Returns an `rmctl` command with the client's TLS settings in its environment.
fn secured(pki: &Pki, endpoint: &str, args: &[&str]) -> Command {
    let mut command = rmctl(args);
    command
        .env("RM_ENDPOINTS", endpoint)
        .env("RM_TLS_CA", pki.path("ca.pem"))
        .env("RM_TLS_CERT", pki.path("client.pem"))
        .env("RM_TLS_KEY", pki.path("client.key"));
    command
}

#[test]
fn commands_run_under_locks_over_tls() {
    let pki = pki();
    let daemon = daemon(&pki, &[]);
    for args in [
        &["lock", "x", "--", "true"][..],
        &["status"],
        &["members"],
        &["ls"],
    ] {
        let output = finish(secured(&pki, &daemon.address, args));
        assert_eq!(code(&output), Some(0), "{args:?}: {}", stderr(&output));
    }
}

/// Starts a server, and an agent that has the client's certificate.
fn daemon_and_agent(pki: &Pki) -> (Daemon, Agent) {
    let daemon = daemon(pki, &[]);
    let files = [
        ("ca", "ca.pem"),
        ("cert", "client.pem"),
        ("key", "client.key"),
    ];
    let flags = files.map(|(flag, file)| format!("--tls-{flag}={}", pki.path(file).display()));
    let agent = Agent::with(&daemon, &flags.each_ref().map(String::as_str));
    (daemon, agent)
}

#[test]
fn wait_fails_if_the_server_behind_an_agent_refuses_the_caller() {
    let pki = pki();
    let (_daemon, agent) = daemon_and_agent(&pki);
    for args in [&["wait", "x"][..], &["watch", "--until=free", "x"]] {
        assert_eq!(code(&agent.run(args)), Some(76), "{args:?}");
    }
}

#[test]
fn queries_say_that_the_server_behind_an_agent_refuses_the_caller() {
    let pki = pki();
    let (_daemon, agent) = daemon_and_agent(&pki);
    for command in ["why", "show"] {
        let output = agent.run(&[command, "x"]);
        let text = stdout(&output) + &stderr(&output);
        assert!(text.contains("refuses this connection"), "{text}");
        assert!(!text.contains("not responding"), "{text}");
    }
}

#[test]
fn watch_reloads_its_tls_files() {
    let pki = pki();
    let (daemon, agent) = daemon_and_agent(&pki);
    let _holder = Running::start(secured(&pki, &daemon.address, &["lock", "x", "--", "cat"]));
    pki.trust("own.pem", &[&CertificateAuthority::new("other")]);
    let mut watch = secured(&pki, &agent.address, &["watch", "--until=held", "x"]);
    watch.env("RM_TLS_CA", pki.path("own.pem"));
    let mut watch = Running::start(watch);
    watch.lines.find("incomplete").expect("a failed handshake");

    std::fs::copy(pki.path("ca.pem"), pki.path("own.pem")).expect("copied");
    assert!(watch.end().success());
}

#[test]
fn missing_certificate_exits_with_77_and_names_the_flag() {
    let pki = pki();
    let daemon = daemon(&pki, &[]);
    for args in [&["lock", "x", "--", "true"][..], &["ls"], &["members"]] {
        let mut command = secured(&pki, &daemon.address, args);
        command.env_remove("RM_TLS_CERT").env_remove("RM_TLS_KEY");
        let output = finish(command);
        assert_eq!(code(&output), Some(77), "{}", stderr(&output));
        assert!(
            stderr(&output).contains("--tls-cert"),
            "{}",
            stderr(&output)
        );
    }
}

#[test]
fn certificate_without_a_name_exits_with_77_and_names_the_remedy() {
    let (pki, nameless) = (pki(), SelfSigned::new(&[], None));
    pki.write("client.pem", &nameless.pem);
    pki.write("client.key", &nameless.key);
    let trusted = std::fs::read_to_string(pki.path("ca.pem")).expect("readable");
    pki.write("ca.pem", &(trusted + &nameless.pem));

    let daemon = daemon(&pki, &[]);
    let output = finish(secured(&pki, &daemon.address, &["lock", "x", "--", "true"]));
    let error = stderr(&output);
    assert_eq!(code(&output), Some(77), "{error}");
    assert!(error.contains("contains no identity"), "{error}");
    assert!(error.contains("-subj /CN=NAME"), "{error}");
}

#[test]
fn doctor_does_not_warn_about_a_handshake_that_the_caller_aborted() {
    let pki = pki();
    let daemon = daemon(&pki, &[]);
    let mut caller = TcpStream::connect(&daemon.address).expect("connected");
    let start_of_record = [0x16, 3, 1];
    caller.write_all(&start_of_record).expect("sent");
    caller.shutdown(Shutdown::Write).expect("closed");
    // The server closes the connection when it has given up the handshake.
    let _ = caller.read_to_end(&mut Vec::new());

    let report = stdout(&finish(secured(&pki, &daemon.address, &["doctor"])));
    assert!(report.contains("lease"), "{report}");
    assert!(!report.contains("refusal"), "{report}");
}

#[test]
fn plaintext_connection_to_tls_port_is_diagnosed() {
    let pki = pki();
    let daemon = daemon(&pki, &[]);
    let output = daemon.run(&["lock", "x", "--", "true"]);
    assert_eq!(code(&output), Some(76), "{}", stderr(&output));
    assert!(
        stderr(&output).contains("this port speaks TLS"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn unusable_tls_file_exits_with_78_and_is_named() {
    let pki = pki();
    pki.write("empty.pem", "");
    let mut command = secured(&pki, "127.0.0.1:1", &["ls"]);
    command.env("RM_TLS_CA", pki.path("empty.pem"));
    let output = finish(command);
    assert_eq!(code(&output), Some(78));
    assert!(stderr(&output).contains("empty.pem"), "{}", stderr(&output));
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = rmd(dir.path());
    server.arg("--tls-cert").arg(pki.path("server.pem"));
    server.arg("--tls-key").arg(pki.path("client.key"));
    let output = finish(server);
    assert_eq!(code(&output), Some(78));
    assert!(
        stderr(&output).contains("does not match the certificate"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn encrypted_key_gives_same_error_in_both_programs_and_check_config() {
    let pki = pki();
    pki.write(
        "locked.key",
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
    );
    let dir = tempfile::tempdir().expect("a directory");
    let (cert, key) = (pki.path("server.pem"), pki.path("locked.key"));
    let server = |prefix: &str| {
        let mut server = rmd(dir.path());
        server.arg(format!("--{prefix}-cert")).arg(&cert);
        server.arg(format!("--{prefix}-key")).arg(&key);
        server
    };
    let mut of_etcd = server("etcd");
    of_etcd.arg("--etcd-ca").arg(pki.path("ca.pem"));
    of_etcd.args(["--coordinator", "etcd=127.0.0.1:1"]);
    let mut checked = server("tls");
    checked.arg("--check-config");
    let mut client = secured(&pki, "127.0.0.1:1", &["ls"]);
    client.env("RM_TLS_KEY", &key);
    for command in [server("tls"), of_etcd, checked, client] {
        let output = finish(command);
        let told = stderr(&output);
        assert_eq!(code(&output), Some(78), "{told}");
        assert!(
            told.contains("locked.key is unusable") && told.contains("the key is encrypted"),
            "{told}"
        );
        assert!(told.contains("openssl pkey"), "{told}");
    }
}

#[test]
fn world_readable_key_and_expired_certificate_are_logged_at_startup() {
    let (pki, authority) = (Pki::new(), CertificateAuthority::new("first"));
    pki.issue("late", &authority, &["localhost"], Good::Until2020);
    let key = pki.path("late.key");
    std::fs::set_permissions(&key, Permissions::from_mode(0o644)).expect("permissions are set");
    let mut server = program(&RMD);
    server.args(["--log", "info", "--listen", "127.0.0.1:0", "--data-dir"]);
    server.arg(pki.path("data"));
    server.arg("--tls-cert").arg(pki.path("late.pem"));
    server.arg("--tls-key").arg(&key);
    let server = Running::start(server);
    let expired = server.errors.find("expired on 2020-01-02").expect("a line");
    assert!(
        expired.contains("ERROR") && expired.contains("late.pem"),
        "{expired}"
    );
    let told = format!("chmod 600 {}", key.display());
    let open = server.errors.find(&told).expect("a line");
    assert!(open.contains("WARN"), "{open}");
    let field = format!("file={}", key.display());
    assert!(open.contains(&field), "{open}");
}

#[test]
fn strict_check_fails_for_a_readable_key_or_an_expired_certificate() {
    let (pki, authority) = (Pki::new(), CertificateAuthority::new("first"));
    for (good, mode, exit, warning) in [
        (Good::Long, 0o600, 0, ""),
        (Good::Long, 0o644, 78, "chmod 600"),
        (Good::Until2020, 0o600, 78, "expired on 2020"),
    ] {
        pki.issue("own", &authority, &["localhost"], good);
        let key = pki.path("own.key");
        std::fs::set_permissions(&key, Permissions::from_mode(mode)).expect("permissions are set");
        let mut check = rmd(&pki.path("data"));
        check
            .args(["--check-config", "--strict", "--tls-key"])
            .arg(key);
        check.arg("--tls-cert").arg(pki.path("own.pem"));
        let output = finish(check);
        assert_eq!(code(&output), Some(exit), "{}", stderr(&output));
        assert!(stderr(&output).contains(warning), "{}", stderr(&output));
    }
}

#[test]
fn expired_client_certificate_error_names_file_and_date() {
    let (pki, authority) = (Pki::new(), CertificateAuthority::new("first"));
    pki.trust("ca.pem", &[&authority]);
    pki.issue("server", &authority, &["127.0.0.1"], Good::Long);
    pki.issue(
        "client",
        &authority,
        &["spiffe://test/late"],
        Good::Until2020,
    );
    let daemon = daemon(&pki, &[]);
    let output = finish(secured(&pki, &daemon.address, &["ls"]));
    let told = stderr(&output);
    assert_eq!(code(&output), Some(77), "{told}");
    assert!(
        told.contains("client.pem (valid until 2020-01-02"),
        "{told}"
    );
}

#[test]
fn unix_socket_alongside_tcp_serves_users_with_file_permission() {
    let pki = pki();
    let socket = format!("unix:{}", pki.path("rmd.sock").display());
    let daemon = Daemon::start_with(&["--listen", &socket, "--socket-mode", "660"]);
    let output = finish({
        let mut command = rmctl(&["lock", "x", "--", "true"]);
        command.env("RM_ENDPOINTS", &socket);
        command
    });
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    let mode = pki
        .path("rmd.sock")
        .metadata()
        .expect("the socket exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o660);
    drop(daemon);
}

#[test]
fn plaintext_to_remote_host_requires_insecure() {
    let output = finish(rmctl(&["--endpoints", "192.0.2.1:7600", "ls"]));
    assert_eq!(code(&output), Some(77), "{}", stderr(&output));
    assert!(
        stderr(&output).contains("--insecure"),
        "{}",
        stderr(&output)
    );
    assert_eq!(stdout(&output), "");
}

#[test]
fn certificate_flag_combines_with_key_variable() {
    let pki = pki();
    let daemon = daemon(&pki, &[]);
    let cert = pki.path("client.pem").display().to_string();
    let mut command = secured(&pki, &daemon.address, &["--tls-cert", &cert, "status"]);
    command.env_remove("RM_TLS_CERT");
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    let mut command = secured(&pki, &daemon.address, &["status"]);
    command.env_remove("RM_TLS_KEY");
    let output = finish(command);
    assert_eq!(code(&output), Some(64));
    assert!(
        stderr(&output).contains("RM_TLS_KEY"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn certificate_for_another_name_lists_its_names_in_words() {
    let pki = pki();
    let daemon = daemon(&pki, &[]);
    let args = ["--tls-server-name", "other", "status"];
    let told = stderr(&finish(secured(&pki, &daemon.address, &args)));
    assert!(told.contains("but for 127.0.0.1, localhost:"), "{told}");
}

#[test]
fn connections_that_send_nothing_are_not_logged() {
    let pki = pki();
    let mut server = program(&RMD);
    server.args(["--json", "--log", "info", "--listen", "127.0.0.1:0"]);
    server.arg("--data-dir").arg(pki.path("data"));
    server.arg("--tls-cert").arg(pki.path("server.pem"));
    server.arg("--tls-key").arg(pki.path("server.key"));
    let server = Running::start(server);
    let event = server.lines.next().expect("an event");
    let event: serde_json::Value = serde_json::from_str(&event).expect("an object");
    for text in ["", "GET / HTTP/1.0\r\n\r\n"] {
        let address = event["address"].as_str().expect("an address");
        let mut stream = TcpStream::connect(address).expect("connected");
        stream.write_all(text.as_bytes()).expect("sent");
        let _ = stream.shutdown(Shutdown::Write);
        let _ = stream.read_to_end(&mut Vec::new());
    }
    let first = server.errors.find("handshake failed").expect("a line");
    assert!(first.contains("not TLS"), "{first}");
}

#[test]
fn doctor_warns_about_a_certificate_that_the_server_does_not_present() {
    let pki = pki();
    let authority = CertificateAuthority::new("old");
    pki.issue("late", &authority, &["late"], Good::Until2020);
    let late = pki.path("late.pem").display().to_string();
    let daemon = daemon(&pki, &["--tls-ca", &late]);
    let output = finish(secured(&pki, &daemon.address, &["doctor", "--watch", "1s"]));
    let told = stdout(&output);
    assert!(told.contains("late.pem expired on 2020-01-02"), "{told}");
}

#[cfg(target_os = "linux")]
#[test]
fn health_check_of_the_image_passes_with_tls() {
    let pki = pki();
    let socket = pki.path("rmd.sock").display().to_string();
    let image = include_str!("../../../packaging/Containerfile");
    assert!(image.contains("RM_LISTEN=0.0.0.0:7600,unix:/dev/shm/rmd.sock "));
    let image = image.replace("/dev/shm/rmd.sock", &socket);
    let line = image.lines().find(|line| line.starts_with("HEALTHCHECK"));
    let (_, words) = line.and_then(|it| it.split_once("CMD")).expect("a check");
    let words: Vec<String> = serde_json::from_str(words).expect("a list");
    let daemon = daemon(&pki, &["--listen", &format!("unix:{socket}")]);
    let programs = std::path::Path::new(&*RMD).parent().expect("a directory");
    let mut check = Command::new(&words[0]);
    check
        .args(&words[1..])
        .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
        .env("RM_ENDPOINTS", daemon.address.split(',').next().unwrap())
        .env("RM_TLS_CERT", pki.path("server.pem"))
        .env("RM_TLS_KEY", pki.path("server.key"));
    let output = finish(check);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}
