//! Clients and servers in child processes, which a test can pause and kill.
//!
//! Each child is the running test binary, started again with a role. The binary must have a
//! top-level test named `process` that calls [`run`]. A child reports events as lines that consist
//! of a word and a value.

use std::fmt::{self, Display, Formatter};
use std::path::Path;
use std::process::Stdio;
use std::str::FromStr;
use std::sync::Mutex;
use std::task::Poll;
use std::time::{Duration, Instant};

use rm_core::driver::Driver;
use rm_core::time::Time;
use rm_net::{AcquireError, Client, Node};
use rm_rwlock::RwLock;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinSet;

use super::{TIMEOUT, client, now, short_lease, within};

const PART: &str = "RM_TEST_PART";
const ENDPOINT: &str = "RM_TEST_ENDPOINT";
const DIR: &str = "RM_TEST_DIR";
const LEASE_MS: &str = "RM_TEST_LEASE_MS";
const TURNS: &str = "RM_TEST_TURNS";
const COUNT: &str = "RM_TEST_COUNT";
const OPTION: &str = "RM_TEST_OPTION";
/// The prefix that distinguishes a child's reports from the output of the test harness.
const MARK: &str = "part: ";

/// The timeout for operations on thousands of locks.
pub const MANY: Duration = Duration::from_secs(120);

/// A child process with a role. Killed on drop.
#[derive(Debug)]
pub struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Process {
    /// Starts a client that write-locks `x`, sets its value and reports `held` with the fencing
    /// token. The client has a short lease. When the guard becomes invalid, the client reports
    /// `lost` with the time of its last use.
    pub fn holder(endpoint: &str) -> Self {
        Self::start("holder", |command| command.env(ENDPOINT, endpoint))
    }

    /// Starts a client that acquires `x` repeatedly. It prints the report `goes` after the first
    /// acquisition.
    pub fn flood(endpoint: &str, turns: Turns) -> Self {
        Self::start("flood", |command| {
            command
                .env(ENDPOINT, endpoint)
                .env(TURNS, turns.to_string())
        })
    }

    /// Starts a client that writes the values of `count` locks and exits. If `closes` is `false`,
    /// the process drops the client without closing it.
    pub fn writer(endpoint: &str, count: usize, closes: bool) -> Self {
        let part = if closes { "writer" } else { "hasty writer" };
        Self::start(part, |command| {
            command
                .env(ENDPOINT, endpoint)
                .env(COUNT, count.to_string())
        })
    }

    /// Starts a client that write-locks `x`, drops the guard and the client, and exits.
    pub fn passer_by(endpoint: &str) -> Self {
        Self::start("passer-by", |command| command.env(ENDPOINT, endpoint))
    }

    /// Starts a client that write-locks `x`, releases it and reports `released`. `option` is
    /// `default`, `uncached`, `short lease`, `no proof`, `persistent`, or the path of a state file.
    /// An uncached client exits without a report or a disconnect. Any other client waits to be
    /// killed.
    pub fn past_user(endpoint: &str, option: &str) -> Self {
        Self::start("past user", |command| {
            command.env(ENDPOINT, endpoint).env(OPTION, option)
        })
    }

    /// Like [`past_user`](Self::past_user), but the client discovers its server, and has only the
    /// environment variable `name` to go by.
    pub fn discovering(name: &str, value: &str) -> Self {
        Self::start("past user", |command| {
            command
                .env(ENDPOINT, "unix:/nowhere")
                .env(OPTION, "discover");
            command.env_remove("RM_ENDPOINTS").env(name, value)
        })
    }

    /// Starts a client with `Client::from_env` and the given variables. The client uses `x`, reports
    /// `outcome` with `done` or its error, and exits without closing. `action` is `read`, `write`,
    /// `hold` to keep a guard of `y` too, or `read and stay` to wait for a signal.
    pub fn service(variables: &[(&str, &str)], action: &str) -> Self {
        Self::start("service", |command| {
            command.envs(variables.iter().copied()).env(OPTION, action)
        })
    }

    /// Starts a [`service`](Self::service) that has no endpoint and can reach only an agent in
    /// `runtime_dir`. It reports `started` once it has a client. Returns `None` if this user cannot
    /// create the namespaces that hide the machine's servers and agents.
    pub fn isolated_service(runtime_dir: &Path) -> Option<Self> {
        // The unused user ID hides the private directory in `/tmp`.
        const SCRIPT: &str =
            r#"mount -t tmpfs none /run && exec unshare --map-user=64321 --map-group=64321 "$@""#;
        const ISOLATED: [&str; 5] = ["-Urnm", "sh", "-c", SCRIPT, "sh"];

        let mut probe = std::process::Command::new("unshare");
        let probe = probe.args(ISOLATED).arg("true").output();
        if !probe.is_ok_and(|output| output.status.success()) {
            return None;
        }

        let mut command = Command::new("unshare");
        command.args(ISOLATED).arg(this_test());
        command.env_remove("RM_ENDPOINTS").env(OPTION, "write");
        command.env("XDG_RUNTIME_DIR", runtime_dir);
        Some(Self::spawn(&mut command, "service"))
    }

    /// Starts a client that exits while a thread waits for `x`. A later exit handler reports the
    /// result of its own request as `own`, whether the thread still waits as `pending`, and the
    /// thread's result as `joined`.
    pub fn exiting_with_waiter(endpoint: &str) -> Self {
        Self::start("waiter", |command| command.env(ENDPOINT, endpoint))
    }

    /// Starts a server. It reports its address as `listens`, and its grace period in milliseconds
    /// as `grace`.
    pub fn server(dir: &Path, lease: Duration) -> Self {
        let lease = lease.as_millis().to_string();
        Self::start("server", |command| {
            command.env(DIR, dir).env(LEASE_MS, lease)
        })
    }

    fn start(part: &str, more: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        Self::spawn(more(&mut Command::new(this_test())), part)
    }

    fn spawn(command: &mut Command, part: &str) -> Self {
        command
            .args(["--exact", "process", "--nocapture"])
            .env(PART, part)
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let mut child = command.spawn().expect("started");
        let stdout = child.stdout.take().expect("piped");
        let lines = BufReader::new(stdout).lines();
        Self { child, lines }
    }

    /// Returns the value of the next report that begins with `word`.
    pub async fn heard<V: FromStr>(&mut self, word: &str) -> V {
        let heard = async {
            loop {
                let line = self.lines.next_line().await.expect("text");
                let line = line.unwrap_or_else(|| panic!("the process ended before `{word}`"));
                let said = line.split_once(MARK).map_or("", |(_, said)| said);
                if let Some(value) = said.strip_prefix(word) {
                    return value.trim().parse().ok().expect("a value");
                }
            }
        };
        within(word, heard).await
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        let id = self.child.id().expect("the process is running");
        let id = Pid::from_raw(id.cast_signed()).expect("not zero");
        kill_process(id, signal).expect("sent");
    }

    /// Waits for the process to exit.
    pub async fn ended(&mut self) {
        self.ended_within(TIMEOUT).await;
    }

    /// Waits for the process to exit, with a custom timeout.
    pub async fn ended_within(&mut self, timeout: Duration) {
        let ended = tokio::time::timeout(timeout, self.child.wait()).await;
        ended.expect("the process ends").expect("waited for");
    }
}

fn this_test() -> std::path::PathBuf {
    std::env::current_exe().expect("this test")
}

/// The pattern in which a client repeatedly acquires a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turns {
    /// `true` for write locks, `false` for read locks.
    pub writes: bool,
    /// How long the client holds the lock.
    pub hold: Duration,
    /// The pause between a release and the next request.
    pub pause: Duration,
}

impl Turns {
    /// Acquires, holds and releases the lock once. Returns the waiting time.
    pub async fn take(self, lock: &RwLock) -> Duration {
        let asked = Instant::now();
        if self.writes {
            let _guard = lock.write().await.expect("granted");
            let waited = asked.elapsed();
            tokio::time::sleep(self.hold).await;
            waited
        } else {
            let _guard = lock.read().await.expect("granted");
            let waited = asked.elapsed();
            tokio::time::sleep(self.hold).await;
            waited
        }
    }

    /// Repeats the pattern forever.
    pub async fn go_on(self, lock: &RwLock) {
        loop {
            self.take(lock).await;
            tokio::time::sleep(self.pause).await;
        }
    }
}

impl Display for Turns {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let [hold, pause] = [self.hold, self.pause].map(|duration| duration.as_micros());
        write!(f, "{} {hold} {pause}", self.writes)
    }
}

impl FromStr for Turns {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words: Vec<_> = text.split(' ').collect();
        let [writes, hold, pause] = words[..] else {
            return Err(format!("expected three words in `{text}`"));
        };
        let micros = |word: &str| {
            let micros = word
                .parse()
                .map_err(|_| format!("`{word}` is not a number"));
            micros.map(Duration::from_micros)
        };
        Ok(Self {
            writes: writes == "true",
            hold: micros(hold)?,
            pause: micros(pause)?,
        })
    }
}

/// Runs the role that the environment specifies. Returns immediately if there is none.
pub fn run() {
    let Ok(part) = std::env::var(PART) else {
        return;
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        match &*part {
            "flood" => flood().await,
            "holder" => hold().await,
            "server" => serve().await,
            "writer" => write().await.close().await,
            "past user" => use_once().await,
            "passer-by" => pass_by().await,
            "waiter" => leave_a_waiter().await,
            "service" => serve_once().await,
            "hasty writer" => drop(write().await),
            other => panic!("unknown role {other}"),
        }
    });
}

async fn pass_by() {
    drop(connected().await.rw_lock("x").write().await);
    end_abruptly();
}

/// Ends the process without the delay of the test harness, and without its exit handlers.
fn end_abruptly() {
    kill_process(rustix::process::getpid(), Signal::KILL).expect("sent");
}

async fn serve_once() {
    let client = match Client::from_env().await {
        Ok(client) => client,
        Err(error) => return println!("{MARK}outcome {error}"),
    };
    println!("{MARK}started");
    let (lock, action) = (client.rw_lock("x"), variable(OPTION));
    if action.starts_with("read") {
        drop(lock.read().await.expect("granted"));
    } else {
        drop(lock.write().await.expect("granted"));
    }
    if action == "hold" {
        std::mem::forget(client.rw_lock("y").write_owned().await.expect("granted"));
    }

    println!("{MARK}outcome done");
    if action.ends_with("stay") {
        std::future::pending::<()>().await;
    }
    std::mem::forget(client);
}

async fn leave_a_waiter() {
    type Waiter = std::thread::JoinHandle<Option<AcquireError>>;
    static WAITER: Mutex<Option<(RwLock, Waiter)>> = Mutex::new(None);

    extern "C" fn join_waiter() {
        let (lock, waiter) = WAITER.lock().expect("no panic").take().expect("a waiter");
        println!("{MARK}own {:?}", lock.write().blocking().err());
        println!("{MARK}pending {}", !waiter.is_finished());
        println!("{MARK}joined {:?}", waiter.join().expect("no panic"));
    }

    // Exit handlers run in the reverse order of their registration.
    rm_process::at_exit(join_waiter);
    let client = connected().await;
    let lock = client.rw_lock("x");
    let mut request = Box::pin(lock.write_owned().into_future());
    let first_poll = std::future::poll_fn(|cx| Poll::Ready(request.as_mut().poll(cx))).await;
    assert!(first_poll.is_pending());

    let waiter = std::thread::spawn(|| rm_core::runtime::block_on(request).err());
    *WAITER.lock().expect("no panic") = Some((lock, waiter));
}

async fn use_once() {
    let builder = Client::from_env().endpoint(variable(ENDPOINT));
    let option = variable(OPTION);
    let builder = option.split(',').fold(builder, |builder, it| match it {
        "default" | "persistent" => builder,
        "discover" => builder.discover(),
        "uncached" => builder.cache_for(Duration::ZERO),
        "short lease" => short_lease(builder),
        "no proof" => builder.reclaim_on_exit(false),
        path => builder.state_file(path),
    });
    let client = client::connected(builder).await;
    if option.starts_with("persistent") {
        Driver::of(client.domain()).outlive_process();
    }
    drop(client.rw_lock("x").write().await.expect("granted"));
    if option == "uncached" {
        end_abruptly();
    }
    println!("{MARK}released 1");
    std::future::pending().await
}

async fn flood() {
    let client = connected().await;
    let lock = client.rw_lock("x");
    let turns: Turns = variable(TURNS).parse().expect("a valid acquire pattern");
    turns.take(&lock).await;
    println!("{MARK}goes 1");
    turns.go_on(&lock).await;
}

async fn connected() -> Client {
    client::connected(Client::from_env().endpoint(variable(ENDPOINT))).await
}

async fn hold() {
    let builder = Client::from_env().endpoint(variable(ENDPOINT));
    let client = client::connected(short_lease(builder)).await;
    let lock = client.rw_lock("x");
    let guard = lock.write().await.expect("granted");
    guard.set_value(b"of the holder").expect("it is held");
    println!("{MARK}held {}", guard.fence());
    let mut last_valid = Time::ZERO;
    loop {
        // Read the clock first, so that a successful check proves validity at that time.
        let at = now();
        if !guard.is_valid() {
            break;
        }
        last_valid = at;
        tokio::task::yield_now().await;
    }
    println!("{MARK}lost {}", last_valid.as_nanos());
}

async fn write() -> Client {
    let client = connected().await;
    let count = variable(COUNT).parse().expect("a number");
    write_values(&client, count).await;
    client
}

/// Writes a distinct value to each of `count` locks.
pub async fn write_values(client: &Client, count: usize) {
    let mut writes = JoinSet::new();
    for n in 0..count {
        let lock = client.rw_lock(format!("v/{n}"));
        writes.spawn(async move {
            let guard = lock.write().await.expect("granted");
            guard.set_value(value_of(n)).expect("it is held");
        });
    }
    let written = tokio::time::timeout(MANY, writes.join_all()).await;
    written.expect("all are written");
}

/// Returns the value that [`write_values`] writes to lock number `n`.
pub fn value_of(n: usize) -> Vec<u8> {
    format!("the value of {n}").into_bytes()
}

async fn serve() {
    let lease = variable(LEASE_MS).parse().expect("a number");
    let server = Node::builder()
        .listen("127.0.0.1:0")
        .data_dir(variable(DIR))
        .lease(Duration::from_millis(lease))
        .start()
        .await
        .expect("started");
    let grace = server.status().grace.as_millis();
    println!("{MARK}listens {}", server.local_addr().expect("bound"));
    println!("{MARK}grace {grace}");
    std::future::pending::<()>().await;
}

fn variable(name: &str) -> String {
    std::env::var(name).expect("the parent sets this variable for the role")
}
