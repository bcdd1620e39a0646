//! Tests of `wait` and `watch` when the server stops answering at a chosen query.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rm_core::inspect::Query;
use rm_protocol::session::packet::Body;
use rm_test_support::cli::{Daemon, rmctl};
use rm_test_support::net::Raw;
use rm_test_support::process::{Running, code, finish, stderr};
use serde_json::Value;
use tokio::net::TcpListener;

/// Starts a link to `server` that discards all queries after the first one for which `is_last`
/// returns `true`. Returns the link's address.
async fn failing_link(server: &Daemon, is_last: fn(&Body) -> bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();

    let has_failed = Arc::new(AtomicBool::new(false));
    let is_discarded = move |request: &Body| match request {
        Body::Inspect { .. } | Body::FindRoots { .. } => {
            has_failed.fetch_or(is_last(request), Ordering::Relaxed)
        }
        _ => false,
    };

    let server = server.address.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (client, server) = (Raw::over(stream), Raw::connect(&server).await);
            tokio::spawn(forward(client, server, is_discarded.clone()));
        }
    });
    address
}

/// Forwards packets in both directions until one side closes its connection.
async fn forward(mut client: Raw, mut server: Raw, is_discarded: impl Fn(&Body) -> bool) {
    loop {
        tokio::select! {
            answer = server.hear() => match answer {
                Some(answer) => client.say(answer).await,
                None => return,
            },
            request = client.hear() => match request {
                Some(request) if is_discarded(&request) => {}
                Some(request) => server.say(request).await,
                None => return,
            },
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn watch_survives_an_outage_between_the_discovery_and_the_first_answer() {
    let server = Daemon::start();
    let link = failing_link(&server, |query| matches!(query, Body::FindRoots { .. })).await;

    let watcher = Running::start(rmctl(&["--json", "--endpoints", &link, "watch", "x"]));
    let line = watcher.lines.next().expect("the command keeps watching");
    let line: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!(line["state"], "unknown");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn wait_abandons_an_unanswered_poll_after_its_limit() {
    let server = Daemon::start();
    let _holder = server.hold(&["x"], "read line");
    let is_poll = |request: &Body| match request {
        Body::Inspect { query, .. } => matches!(query, Query::Show { .. }),
        _ => false,
    };
    let link = failing_link(&server, is_poll).await;

    // The first poll ends before the limit. With this interval, the second starts at the limit.
    let mut command = rmctl(&["--endpoints", &link]);
    command.args(["wait", "--type=rw-lock", "--interval=60", "-w", "12", "x"]);

    let output = finish(command);
    let errors = stderr(&output);
    assert_eq!(code(&output), Some(75), "{errors}");
    assert!(errors.contains("did not answer in time"), "{errors}");
}
