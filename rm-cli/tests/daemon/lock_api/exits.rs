//! Tests of `release_on_exit`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::process::{Command, Stdio};
use std::task::{Context, Waker};

use rm_node::internal::ExitWatch;
use rm_test_support::cli::Daemon;
use rm_test_support::process::{ChildGuard, TIMEOUT};
use rustix::event::{EventfdFlags, eventfd};
use tempfile::TempDir;

use super::fixture::{Api, JSON, new_hold};

/// A server, and an agent whose lock API is on a Unix socket.
struct LocalApi {
    server: Daemon,
    api: Api,
    dir: TempDir,
}

impl LocalApi {
    fn start() -> Self {
        let (server, dir) = (
            Daemon::start_with_lease("1h"),
            tempfile::tempdir().expect("a directory"),
        );
        let api = Self::start_agent(&[], &server, &dir);

        // A try request needs the agent to be connected to the server.
        server.run(&["--endpoints", &api.agent.address, "lock", "a", "--", "true"]);
        Self { server, api, dir }
    }

    fn start_agent(wrapper: &[&str], server: &Daemon, dir: &TempDir) -> Api {
        let address = format!("unix:{}/api", dir.path().display());
        let flags = [
            "--lock-api",
            &address,
            "--lease",
            "1h",
            "--drain-timeout",
            "0",
        ];
        Api::wrapped(wrapper, server, dir, &flags)
    }

    /// Starts a process that holds the lock until it exits.
    fn start_holder(&self) -> ChildGuard {
        let stream = self.connect();
        let sender = send_from_child(&stream, &request(&new_hold()));
        assert_eq!(status(&stream), "200");
        sender
    }

    fn connect(&self) -> UnixStream {
        let stream = UnixStream::connect(self.dir.path().join("api")).expect("connected");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        stream
    }

    fn is_granted(&self, wait: &str) -> bool {
        let rival = self.server.run(&["lock", "-w", wait, "a", "--", "true"]);
        rival.status.success()
    }
}

fn request(hold: &str) -> String {
    let body = r#"{"name":"a","lease_ms":600000,"timeout_ms":0,"release_on_exit":true}"#;
    let length = body.len();
    format!("PUT {hold} HTTP/1.0\r\n{JSON}Content-Length: {length}\r\n\r\n{body}")
}

/// Starts a process that writes `text` to `stream`, and then keeps running.
fn send_from_child(stream: &UnixStream, text: &str) -> ChildGuard {
    let output = OwnedFd::from(stream.try_clone().expect("a copy"));
    let mut command = Command::new("sh");
    command.args(["-c", r#"printf %s "$0"; read line"#, text]);
    ChildGuard::spawn(command.stdin(Stdio::piped()).stdout(output)).expect("started")
}

fn status(stream: &UnixStream) -> String {
    let mut line = String::new();
    BufReader::new(stream)
        .read_line(&mut line)
        .expect("a response");
    line.split(' ').nth(1).expect("a status line").into()
}

#[test]
fn exit_of_the_sender_releases_the_lock_although_another_process_connected() {
    let api = LocalApi::start();
    let mut sender = api.start_holder();
    assert!(!api.is_granted("0.1"));

    sender.kill_and_wait();
    assert!(api.is_granted("20"));
}

#[test]
fn next_agent_watches_the_sender() {
    let mut api = LocalApi::start();
    let mut sender = api.start_holder();
    api.api.terminate();
    api.api = LocalApi::start_agent(&[], &api.server, &api.dir);
    assert!(!api.is_granted("0.5"));

    sender.kill_and_wait();
    assert!(api.is_granted("20"));
}

#[test]
fn exit_between_two_agents_releases_the_lock() {
    let mut api = LocalApi::start();
    let mut sender = api.start_holder();
    api.api.terminate();
    sender.kill_and_wait();

    api.api = LocalApi::start_agent(&[], &api.server, &api.dir);
    assert!(api.is_granted("20"));
}

#[test]
fn process_id_from_another_namespace_is_ignored() {
    let isolated = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];
    let can = Command::new(isolated[0])
        .args(&isolated[1..])
        .arg("true")
        .output();
    if !can.is_ok_and(|output| output.status.success()) {
        eprintln!("skipped: this user cannot create a PID namespace");
        return;
    }
    let mut api = LocalApi::start();
    let _sender = api.start_holder();
    api.api.terminate();

    // No process has the sender's ID in the new namespace.
    api.api = LocalApi::start_agent(&isolated, &api.server, &api.dir);
    assert!(!api.is_granted("1"));
}

#[test]
fn connection_with_several_senders_is_refused() {
    let api = LocalApi::start();
    let (mut stream, text) = (api.connect(), request(&new_hold()));
    let (start, rest) = text.split_at(10);
    stream.write_all(start.as_bytes()).unwrap();
    let _sender = send_from_child(&stream, rest);
    assert_eq!(status(&stream), "400");
}

#[test]
fn only_the_watched_process_can_repeat_a_request() {
    let (api, text) = (LocalApi::start(), request(&new_hold()));
    for _ in 0..2 {
        let mut stream = api.connect();
        stream.write_all(text.as_bytes()).unwrap();
        assert_eq!(status(&stream), "200");
    }

    let stream = api.connect();
    let _sender = send_from_child(&stream, &text);
    assert_eq!(status(&stream), "409");
}

#[tokio::test]
async fn stale_readiness_is_not_an_exit() {
    let event = eventfd(0, EventfdFlags::CLOEXEC).unwrap();
    let watch = ExitWatch::new(event.try_clone().unwrap()).unwrap();
    let signal = || rustix::io::write(&event, &1_u64.to_ne_bytes()).unwrap();

    // The runtime remembers the readiness after the read has reset the descriptor.
    signal();
    assert!(watch.exited().await);
    rustix::io::read(&event, &mut [0; 8]).unwrap();

    let mut exited = pin!(watch.exited());
    let polled = exited
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_pending());
    signal();
    assert!(exited.await);
}
