//! Tests of the queries about a lock that more clients cache than one answer can list.

use rm_core::inspect::ENTRIES_MAX;
use rm_net::Client;
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::net::{connect, connect_with, long_cache, until_async};
use rm_test_support::process::{code, stdout};
use rm_test_support::proxy::{Cable, Proxy};
use serde_json::Value;

const CLIENTS: usize = ENTRIES_MAX + 20;

/// Connects `count` clients that each cache the lock `x`.
async fn cache(endpoint: &str, count: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for number in 0..count {
        let client = connect_with(endpoint, &format!("client-{number}"), long_cache).await;
        for _ in 0..2 {
            drop(client.rw_lock("x").read().await.expect("granted"));
        }
        clients.push(client);
    }
    clients
}

/// Checks every query about a free and a held lock, whose clients connect to `endpoint`.
///
/// On a busy machine, a client can be reported as unresponsive, so each query may be repeated.
async fn check_queries(server: &Daemon, endpoint: &str) {
    let clients = cache(endpoint, CLIENTS).await;
    let observed = connect(&server.address, "observer").await.rw_lock("x");

    server.until_output(&["wait", "-w0", "x"], |output| code(output) == Some(0));
    server.until_object(&["--json", "why", "x"], |why| {
        why["state"] == "free" && why["caches"] == CLIENTS
    });
    until_async("no writer", || async {
        observed.writer().await == Ok(None)
    })
    .await;

    server.until_output(&["show", "x"], |output| {
        let text = stdout(output);
        let listed = text.matches("has it cached and may").count();
        text.contains(&format!("{} more nodes have it cached", CLIENTS - listed))
    });
    server.until_output(&["--json", "tree"], |output| {
        let lines = objects(output);
        let is_client = |line: &&Value| {
            line["node"]
                .as_str()
                .is_some_and(|name| name.starts_with("client-"))
        };
        lines[0]["omitted_caches"] == CLIENTS - lines.iter().filter(is_client).count()
    });

    let lock = clients[CLIENTS - 1].rw_lock("x");
    let _guard = lock.read().label("last-job").await.expect("granted");
    for query in ["why", "show"] {
        server.until_output(&[query, "x"], |output| stdout(output).contains("last-job"));
    }
    server.until_output(&["--json", "tree"], |output| {
        objects(output).iter().any(|line| line["held"] == 1)
    });
    assert_eq!(code(&server.run(&["wait", "-w0", "x"])), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_are_exact_in_a_crowd_of_caches() {
    let server = Daemon::start();
    check_queries(&server, &server.address).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_are_exact_in_a_crowd_behind_an_agent() {
    let server = Daemon::start();
    let agent = Agent::of(&server);
    check_queries(&server, &agent.address).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writer_of_a_shared_lock_needs_no_answer_from_its_readers() {
    let server = Daemon::start();
    let relay = rm_net::Node::builder().name("relay").listen("127.0.0.1:0");
    let relay = relay
        .creditor(&server.address)
        .start()
        .await
        .expect("started");
    let proxy = Proxy::to(&relay.addresses()[0].to_string()).await;
    let _readers = cache(&proxy.endpoint, 3).await;
    proxy.set(Cable::Held);

    let observed = connect(&server.address, "observer").await.rw_lock("x");
    until_async("no writer", || async {
        observed.writer().await == Ok(None)
    })
    .await;
}
