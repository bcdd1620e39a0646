//! Benchmarks ten thousand clients that share one lock. Measures the CPU use while they are idle,
//! and the time to serve them all.
//!
//! ```text
//! cargo xtask bench crowd
//! ```
//!
//! The server runs in this process, and all clients run in a second instance of this program. Each
//! client holds a private lock throughout, to detect lost leases. All clients then request the same
//! write lock concurrently, and each releases it immediately. Finally they return all credit.
//!
//! While the clients are idle, two more processes run a bare echo server and its clients, with the
//! same number of connections and the same message rate. Both servers therefore see the same load
//! on the machine.
//!
//! The target is at most 1.5 times the CPU use of the echo server.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use rm_bench::baseline::{load, process_cpu_time};
use rm_bench::table;
use rm_net::{Client, Node};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// Maximum number of concurrent connection attempts. More would overflow the listen backlog.
const CONCURRENT_CONNECTS: usize = 64;
/// The target for the server's CPU time, as a multiple of the echo server's.
const RATIO_TARGET: f64 = 1.5;
/// The size of an echo message, which is about that of a renewal.
const MESSAGE_BYTES: usize = 40;

/// Benchmark ten thousand clients of one lock.
#[derive(Debug, Parser)]
struct Options {
    /// Numbers of clients; one run for each
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000])]
    clients: Vec<usize>,
    /// Lease duration in seconds. Clients renew four times per lease
    #[arg(long, default_value_t = 15)]
    lease: u64,
    /// Number of lease periods in which the server is compared with the echo server
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Run as a helper process
    #[arg(long, hide = true)]
    role: Option<Role>,
    /// The address of the helper's server
    #[arg(long, hide = true, default_value = "")]
    endpoint: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    Clients,
    EchoServer,
    EchoClients,
}

fn main() {
    let options = Options::parse();
    let lease = Duration::from_secs(options.lease);
    raise_open_files();
    let mut builder = Builder::new_multi_thread();
    if matches!(options.role, Some(Role::EchoClients)) {
        // The lock clients also share one thread.
        builder.worker_threads(1);
    }
    let runtime = builder.enable_all().build().expect("a runtime");
    let (endpoint, count) = (&*options.endpoint, options.clients[0]);
    match options.role {
        Some(Role::Clients) => runtime.block_on(run_clients(endpoint, count, lease)),
        Some(Role::EchoServer) => runtime.block_on(run_echo_server()),
        Some(Role::EchoClients) => runtime.block_on(run_echo_clients(endpoint, count, lease)),
        None => {
            table::print_header("| clients | phase | result | load |");
            for &count in &options.clients {
                measure(&runtime, count, lease, options.rounds);
            }
        }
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

/// The CPU time and the number of `read` calls of a process. An idle server makes one such call for
/// each renewal.
struct Usage {
    at: Instant,
    cpu: Duration,
    reads: u64,
}

impl Usage {
    fn now() -> Self {
        let io = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
        let reads = io
            .lines()
            .find_map(|line| line.strip_prefix("syscr: ")?.parse().ok());
        Self {
            at: Instant::now(),
            cpu: process_cpu_time(),
            reads: reads.unwrap_or(0),
        }
    }

    /// Returns the percentage of one CPU and the reads per second since this reading.
    fn rates(&self) -> (f64, f64) {
        let (now, seconds) = (Self::now(), self.at.elapsed().as_secs_f64());
        let cpu = (now.cpu - self.cpu).as_secs_f64();
        (
            100.0 * cpu / seconds,
            (now.reads - self.reads) as f64 / seconds,
        )
    }
}

/// A helper process, which is killed on drop.
struct Helper {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Helper {
    fn start(role: &str, endpoint: &str, count: usize, lease: Duration) -> Self {
        let mut child = Command::new(std::env::current_exe().expect("this program"))
            .args(["--role", role, "--endpoint", endpoint])
            .args(["--clients", &count.to_string()])
            .args(["--lease", &lease.as_secs().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("started");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        Self { child, lines }
    }

    fn line(&mut self) -> String {
        self.lines
            .next()
            .expect("the helper is running")
            .expect("a line")
    }

    fn ask(&mut self, command: &str) -> String {
        let input = self.child.stdin.as_mut().expect("piped");
        writeln!(input, "{command}").expect("the helper is running");
        self.line()
    }

    /// Returns the percentage of one CPU that the helper has used since the previous call.
    fn cpu(&mut self) -> f64 {
        self.ask("cpu").parse().expect("a number")
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Answers [`Helper::cpu`] until another command arrives. Exits at the end of the input.
fn report_cpu() {
    let mut since = Usage::now();
    for line in std::io::stdin().lines() {
        if line.expect("a line") != "cpu" {
            return;
        }
        println!("{}", since.rates().0);
        since = Usage::now();
    }
    std::process::exit(0);
}

/// Runs the server, and prints the rows for `count` clients.
fn measure(runtime: &Runtime, count: usize, lease: Duration, rounds: u32) {
    let dir = tempfile::tempdir().expect("a directory");
    let server = Node::builder()
        .name("server")
        .lease(lease)
        .listen("127.0.0.1:0")
        .data_dir(dir.path());
    let server = runtime.block_on(server.start()).expect("started");
    let endpoint = server.local_addr().expect("the server is listening");
    let mut clients = Helper::start("clients", &endpoint.to_string(), count, lease);
    let mut echo = Helper::start("echo-server", "", count, lease);
    let mut echo_clients = Helper::start("echo-clients", &echo.line(), count, lease);
    clients.line();
    echo_clients.line();
    let print = |phase: &str, result: &str| {
        println!(
            "| {count} | {phase} | {result} | {} |",
            load().unwrap_or(f64::NAN)
        );
    };
    for _ in 0..rounds {
        echo.cpu();
        let (ours, text) = measure_idle(&mut clients, lease);
        let bare = echo.cpu();
        let ratio = ours / bare;
        let status = table::target_status(ratio <= RATIO_TARGET);
        print(
            "idle, holding a lock",
            &format!("{text}; echo {bare:.2} %; ratio {ratio:.2}, target {status}"),
        );
    }
    drop((echo_clients, echo));
    print("all request one lock", &clients.ask("compete"));
    // A client asks for an idle lease after two leases without credit, and renews it every two.
    std::thread::sleep(3 * lease);
    print(
        "idle, without credit",
        &measure_idle(&mut clients, 2 * lease).1,
    );
}

/// Returns the server's percentage of one CPU, and a description of the result. `period` must be a
/// multiple of the renewal interval, so that each client renews a fixed number of times.
fn measure_idle(clients: &mut Helper, period: Duration) -> (f64, String) {
    clients.cpu();
    let before = Usage::now();
    std::thread::sleep(period);
    let ((cpu, reads), theirs) = (before.rates(), clients.cpu());
    (
        cpu,
        format!("server {cpu:.2} % at {reads:.0} reads/s; clients {theirs:.2} %"),
    )
}

/// Opens `count` connections, spread evenly over `period`, and then prints a line. Connections that
/// start together would also renew together, which saves the server most of its wakeups.
async fn connect_all<F>(
    count: usize,
    period: Duration,
    connect: impl Fn(usize) -> F,
) -> Vec<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let started = tokio::time::Instant::now();
    let (mut all, mut connecting) = (Vec::with_capacity(count), JoinSet::new());
    for number in 0..count {
        if connecting.len() == CONCURRENT_CONNECTS {
            all.push(
                connecting
                    .join_next()
                    .await
                    .expect("some")
                    .expect("no panic"),
            );
        }
        tokio::time::sleep_until(started + period.mul_f64(number as f64 / count as f64)).await;
        connecting.spawn(connect(number));
    }
    all.extend(connecting.join_all().await);
    println!("ready");
    all
}

async fn run_clients(endpoint: &str, count: usize, lease: Duration) {
    let connected = connect_all(count, lease, |number| {
        let builder = rm_bench::client::builder(endpoint).name(format!("client-{number}"));
        async move {
            let client = builder.connect().await.expect("connected");
            let guard = client.rw_lock(format!("own/{number}")).write_owned().await;
            (client, guard.expect("free"))
        }
    });
    let (clients, own): (Vec<_>, Vec<_>) = connected.await.into_iter().unzip();
    report_cpu();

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
    let lost = own.into_iter().filter(|guard| !guard.is_valid()).count();
    let give_back = |client: Client| async move { client.return_idle_credit(lease).await };
    let returns: JoinSet<_> = clients.iter().cloned().map(give_back).collect();
    assert!(
        !returns.join_all().await.contains(&false),
        "credit was not returned"
    );
    println!("all served in {last:.2?}; longest gap {longest:.1?}; {lost} leases lost");
    report_cpu();
}

/// Runs a server with one task for each connection, which has no timers and parses nothing.
async fn run_echo_server() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    println!("{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            stream.set_nodelay(true).expect("a TCP socket");
            tokio::spawn(async move {
                // A read that does not fill the buffer saves a second system call.
                let mut bytes = [0; 2 * MESSAGE_BYTES];
                while let Ok(count @ 1..) = stream.read(&mut bytes).await
                    && stream.write_all(&bytes[..count]).await.is_ok()
                {}
            });
        }
    });
    report_cpu();
}

async fn run_echo_clients(endpoint: &str, count: usize, lease: Duration) {
    let connected = connect_all(count, lease, |_| {
        let connecting = TcpStream::connect(endpoint.to_owned());
        async move {
            let mut stream = connecting.await.expect("connected");
            stream.set_nodelay(true).expect("a TCP socket");
            tokio::spawn(async move {
                let mut bytes = [0; MESSAGE_BYTES];
                loop {
                    let next = tokio::time::sleep(lease / 4);
                    stream.write_all(&bytes).await.expect("sent");
                    stream.read_exact(&mut bytes).await.expect("echoed");
                    next.await;
                }
            });
        }
    });
    connected.await;
    report_cpu();
}
