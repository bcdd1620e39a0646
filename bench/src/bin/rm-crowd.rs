//! Benchmarks ten thousand clients that share one lock. Measures the CPU use while they are idle,
//! and the time to serve them all.
//!
//! ```text
//! cargo xtask bench crowd
//! ```
//!
//! The server runs in this process, and all clients run in a second instance of this program. Each
//! client holds a private lock throughout, to detect lost leases. All clients then request the same
//! write lock concurrently, and each releases it immediately.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Parser;
use rm_bench::baseline::process_cpu_time;
use rm_bench::table;
use rm_net::{Client, Node};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::JoinSet;

/// Maximum number of concurrent connection attempts. More would overflow the listen backlog.
const CONCURRENT_CONNECTS: usize = 64;

/// Benchmark ten thousand clients of one lock.
#[derive(Debug, Parser)]
struct Options {
    /// Numbers of clients; one run for each
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000])]
    clients: Vec<usize>,
    /// Lease duration in seconds. Clients renew four times per lease
    #[arg(long, default_value_t = 15)]
    lease: u64,
    /// Run as the clients of the server at this address
    #[arg(long, hide = true)]
    endpoint: Option<String>,
}

fn main() {
    let options = Options::parse();
    let lease = Duration::from_secs(options.lease);
    raise_open_files();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    if let Some(endpoint) = &options.endpoint {
        runtime.block_on(run_clients(endpoint, options.clients[0], lease));
        return;
    }
    table::print_header(
        "| clients | idle: server, clients | all served | longest from one to the next | leases lost |",
    );
    for clients in options.clients {
        println!("{}", runtime.block_on(row(clients, lease)));
    }
}

/// Raises the open file limit to its maximum, because each connection needs a descriptor.
fn raise_open_files() {
    let most = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: most,
        maximum: most,
    };
    setrlimit(Resource::Nofile, raised).expect("the soft limit can be raised to the hard limit");
}

/// Runs the server side and returns one table row.
async fn row(clients: usize, lease: Duration) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let server = Node::builder()
        .name("server")
        .lease(lease)
        .listen("127.0.0.1:0")
        .data_dir(dir.path());
    let server = server.start().await.expect("started");
    let endpoint = server
        .local_addr()
        .expect("the server is listening")
        .to_string();
    let mut child = Command::new(std::env::current_exe().expect("this program"))
        .args(["--clients", &clients.to_string(), "--endpoint", &endpoint])
        .args(["--lease", &lease.as_secs().to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("started");
    let mut go = child.stdin.take().expect("piped");
    let mut said = BufReader::new(child.stdout.take().expect("piped")).lines();
    let idle = tokio::task::spawn_blocking(move || {
        said.next().expect("connected").expect("a line");
        let before = process_cpu_time();
        // Measure for exactly one lease period. Each client then renews a fixed number of times, no
        // matter when the measurement starts.
        std::thread::sleep(lease);
        let idle = process_cpu_time() - before;
        writeln!(go, "go").expect("the child is reading its input");
        (idle, said.next().expect("measured").expect("a line"))
    });
    let (idle, measured) = idle.await.expect("no panic");
    child.wait().expect("ended");
    format!("| {clients} | {}, {measured} |", share(idle, lease))
}

/// Runs the client side. Prints a line once all clients are connected, waits for a line on stdin,
/// and then prints the rest of the row.
async fn run_clients(endpoint: &str, count: usize, lease: Duration) {
    let mut clients = Vec::with_capacity(count);
    let mut own = Vec::with_capacity(count);
    let mut connecting = JoinSet::new();
    for number in 0..count {
        if connecting.len() == CONCURRENT_CONNECTS {
            let (client, guard) = connecting
                .join_next()
                .await
                .expect("some")
                .expect("no panic");
            clients.push(client);
            own.push(guard);
        }
        let endpoint = endpoint.to_owned();
        connecting.spawn(async move {
            let builder = Client::builder().name(format!("client-{number}"));
            let client = builder.endpoint(endpoint).connect().await;
            let client = client.expect("connected");
            let guard = client.rw_lock(format!("own/{number}")).write_owned().await;
            (client, guard.expect("free"))
        });
    }
    for (client, guard) in connecting.join_all().await {
        clients.push(client);
        own.push(guard);
    }
    println!("ready");
    let before = process_cpu_time();
    let waiting = tokio::task::spawn_blocking(|| std::io::stdin().lines().next());
    waiting
        .await
        .expect("no panic")
        .expect("stdin is open")
        .expect("a line");
    let idle = process_cpu_time() - before;

    let asked = Instant::now();
    let mut turns = JoinSet::new();
    for client in &clients {
        let lock = client.rw_lock("one");
        turns.spawn(async move {
            let guard = lock.write_owned().await.expect("granted");
            let at = asked.elapsed();
            drop(guard);
            at
        });
    }
    let mut served = turns.join_all().await;
    served.sort_unstable();
    let last = served.last().copied().unwrap_or_default();
    let gaps = served.windows(2).map(|pair| pair[1] - pair[0]);
    let longest = gaps.max().unwrap_or_default();
    let lost = own.iter().filter(|guard| !guard.is_valid()).count();
    println!(
        "{} | {last:.2?} | {longest:.1?} | {lost}",
        share(idle, lease)
    );
    // Exit immediately, without closing each client.
    std::process::exit(0);
}

/// Formats idle CPU use as a percentage of one CPU.
fn share(used: Duration, calm: Duration) -> String {
    format!("{:.1} %", used.as_secs_f64() / calm.as_secs_f64() * 100.0)
}
