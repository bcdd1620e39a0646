//! Measures short-lived processes that connect, acquire one read lock and exit. Each process
//! connects either directly to the server or through an agent that has already cached the lock.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rm_bench::delay::delayed;
use rm_bench::stats::median_duration;
use rm_net::Node;
use rm_test_support::built::artifact;

use crate::fixture::{Fixture, Way};
use crate::{line, median_cell};

/// The simulated round-trip times.
const ROUND_TRIPS: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(1),
    Duration::from_millis(10),
];
/// Number of repetitions per measurement.
const TURNS: usize = 51;
const NAME: &str = "short";

pub(crate) async fn run(fixture: &Fixture) {
    println!("connect, take a lock to read, leave: the same lock each time");
    let columns = ["plain", "TLS 1.3", "agent", "plain:agent", "TLS:agent"];
    line("", &columns.map(String::from));
    for round_trip in ROUND_TRIPS {
        at(fixture, round_trip).await;
    }
    let alone = (0..TURNS).map(|_| run_to_end(&mut Command::new("true")));
    line("  the command alone", &[median_cell(alone.collect())]);
}

async fn at(fixture: &Fixture, round_trip: Duration) {
    let far = |address| match round_trip {
        Duration::ZERO => address,
        _ => delayed(address, round_trip / 2).expect("a port"),
    };
    let plain = fixture.plain_at(far(fixture.plain_addr()));
    let tls = fixture.tls_at(far(fixture.tls_addr()));
    let socket = fixture.dir.path().join("agent.sock");
    let socket = format!("unix:{}", socket.display());
    let agent = Node::builder()
        .name("agent")
        .listen(&socket)
        .creditor(&plain.endpoint);
    let agent = agent.start().await.expect("started");
    let by_agent = Way {
        endpoint: socket,
        files: None,
    };
    let ways = [plain, tls, by_agent];
    // Warm the agent's cache, because the first request always crosses the network.
    in_process(&ways[2]).await;
    let (mut library, mut process) = ([vec![], vec![], vec![]], [vec![], vec![], vec![]]);
    for _ in 0..TURNS {
        for (way, spent) in ways.iter().zip(&mut library) {
            spent.push(in_process(way).await);
        }
        for (way, spent) in ways.iter().zip(&mut process) {
            let mut command = rmctl(way);
            let ran = tokio::task::spawn_blocking(move || run_to_end(&mut command));
            spent.push(ran.await.expect("the command task does not panic"));
        }
    }
    println!(
        "  round trip to the server: loopback and {} ms",
        round_trip.as_millis()
    );
    print("  the library: connect, read, close", library);
    print("  rmctl lock -s NAME -- true", process);
    agent.stop().await;
}

fn print(what: &str, spent: [Vec<Duration>; 3]) {
    let median = |samples| median_duration(samples).as_secs_f64();
    let [plain, tls, agent] = spent.clone().map(median);
    let mut cells = spent.map(median_cell).to_vec();
    cells.extend([plain / agent, tls / agent].map(|ratio| format!("{ratio:.1}")));
    line(what, &cells);
}

async fn in_process(way: &Way) -> Duration {
    let start = Instant::now();
    let client = way.client().await;
    drop(client.rw_lock(NAME).read().await.expect("granted"));
    client.close().await;
    start.elapsed()
}

fn rmctl(way: &Way) -> Command {
    let mut command = Command::new(artifact("rmctl"));
    command.env("RM_ENDPOINTS", &way.endpoint);
    if let Some(files) = &way.files {
        command.env("RM_TLS_CERT", &files.cert);
        command.env("RM_TLS_KEY", &files.key);
        command.env("RM_TLS_CA", &files.cert);
    }
    command.args(["lock", "-s", NAME, "--", "true"]);
    command
}

fn run_to_end(command: &mut Command) -> Duration {
    command.stdin(Stdio::null()).stdout(Stdio::null());
    let start = Instant::now();
    let status = command.status();
    let spent = start.elapsed();
    let status = status.unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(status.success(), "{command:?}: {status}");
    spent
}
