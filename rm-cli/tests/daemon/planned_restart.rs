//! Tests of a standalone server that is stopped with SIGTERM and started again.

use std::time::Duration;

use rm_net::{Client, LockSpec};
use rm_test_support::cli::Daemon;
use rm_test_support::net::{connect, connect_with, long_cache};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

/// More loans of one type than a server saves.
const MANY: usize = 16_384 + 100;

/// A server whose address survives a restart.
struct Server {
    daemon: Daemon,
    address: String,
    _sockets: TempDir,
}

impl Server {
    fn start(flags: &[&str]) -> Self {
        let sockets = tempfile::tempdir().expect("a directory");
        let address = format!("unix:{}/socket", sockets.path().display());
        Self {
            daemon: Daemon::start_with(&[&["--listen", &address], flags].concat()),
            address,
            _sockets: sockets,
        }
    }

    /// Sends SIGTERM, and returns the server's next event.
    fn terminate(&self) -> Value {
        self.daemon.signal(Signal::TERM);
        let line = self.daemon.line().expect("an event");
        serde_json::from_str(&line).expect("an object")
    }

    /// Restarts the server. Returns the report of its stop, which no blocker may precede.
    fn restart(&mut self) -> Value {
        let report = self.terminate();
        assert_eq!(report["event"], "stopped", "{report}");
        let flags = ["--listen", &self.address];
        self.daemon.kill_and_start_again_with(&flags);
        report
    }
}

async fn write_state(client: &Client) {
    let lock = client.rw_lock("value");
    let writer = lock.write().await.expect("free");
    writer.set_value("kept").expect("held");
    client.counter("counter").add(7).await.expect("added");
}

async fn assert_state_is_kept(server: &Server) {
    let client = connect(&server.address, "reader").await;
    let lock = client.rw_lock("value");
    let value = lock.read().await.expect("free").value().expect("held");
    let value = value.expect("a value");
    assert_eq!((&*value.bytes, value.may_be_stale()), (&b"kept"[..], false));
    let counter = client.counter("counter");
    assert_eq!(counter.current().await.expect("not in doubt"), 7);
}

async fn hold_many(client: &Client) -> Vec<impl Sized> {
    let locks: Vec<_> = (0..MANY).map(|n| LockSpec::write(n.to_string())).collect();
    let mut guards = Vec::new();
    for batch in locks.chunks(1_000) {
        guards.push(client.lock_all(batch.to_vec()).await.expect("free"));
    }
    guards
}

#[tokio::test]
async fn holder_is_neither_awaited_nor_notified() {
    let mut server = Server::start(&[]);
    let leader = connect(&server.address, "leader").await;
    // A notice would end this hold immediately.
    let term = leader.rw_lock("leader").write_owned();
    let term = term.yields_within(Duration::ZERO).await.expect("free");

    assert_eq!(server.restart()["loans"], 1);
    let other = connect(&server.address, "other").await;
    assert!(other.rw_lock("job").write().await.is_ok());
    assert!(other.rw_lock("leader").try_write().await.is_err());
    assert!(term.is_valid());
}

#[tokio::test]
async fn explicit_drain_timeout_waits_even_if_it_equals_the_default() {
    let server = Server::start(&["--drain-timeout", "5s"]);
    let leader = connect(&server.address, "leader").await;
    let term = leader.rw_lock("leader").write_owned().await.expect("free");

    server.daemon.signal(Signal::TERM);
    rm_test_support::net::within("the recall", term.wanted())
        .await
        .expect("held");
}

#[tokio::test]
async fn stop_is_clean_if_clients_only_cache() {
    let server = Server::start(&[]);
    let client = connect_with(&server.address, "idle", long_cache).await;
    write_state(&client).await;

    let report = server.terminate();
    assert_eq!(report["clean"], true, "{report}");
}

#[tokio::test]
async fn values_and_counters_survive_more_held_locks_than_are_saved() {
    let mut server = Server::start(&[]);
    let client = connect_with(&server.address, "holder", long_cache).await;
    write_state(&client).await;
    assert!(client.return_idle_credit(Duration::MAX).await);
    let _guards = hold_many(&client).await;

    assert_eq!(server.restart()["loans"], MANY);
    assert_state_is_kept(&server).await;
    let other = connect(&server.address, "other").await;
    assert!(other.rw_lock("0").try_write().await.is_err());
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn values_and_counters_survive_more_idle_loans_than_are_saved() {
        let mut server = Server::start(&[]);
        let client = connect_with(&server.address, "leader", long_cache).await;
        let term = client.rw_lock("leader").write_owned().await.expect("free");
        write_state(&client).await;
        drop(hold_many(&client).await);

        server.restart();
        assert_state_is_kept(&server).await;
        assert!(term.is_valid());
    }
}
