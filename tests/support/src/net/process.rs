//! Processes that can be paused and killed: this test's own executable, started again with a part to play.
//!
//! It says what happens in lines of a word and a value. [`run`] is what it runs, from a test called `process`.

use std::fmt::{self, Display, Formatter};
use std::path::Path;
use std::process::Stdio;
use std::str::FromStr;
use std::time::{Duration, Instant};

use rm_core::time::Time;
use rm_net::{Client, Node};
use rm_rwlock::RwLock;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinSet;

use super::{PATIENCE, now, within};

const PART: &str = "RM_TEST_PART";
const ENDPOINT: &str = "RM_TEST_ENDPOINT";
const DIR: &str = "RM_TEST_DIR";
const LEASE_MS: &str = "RM_TEST_LEASE_MS";
const TURNS: &str = "RM_TEST_TURNS";
const COUNT: &str = "RM_TEST_COUNT";
/// Before each line, among what the test harness prints.
const MARK: &str = "part: ";

/// What is done with thousands of locks comes within this, or never.
pub const MANY: Duration = Duration::from_secs(120);

/// A process with a part. It is killed with its owner.
pub struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Process {
    /// A process that takes the lock `x` to write, writes its value, says `held` with the token, uses it for as long as it is valid,
    /// and says `lost` with the time of its last use.
    pub fn holder(endpoint: &str) -> Self {
        Self::start("holder", |command| command.env(ENDPOINT, endpoint))
    }

    /// A process that takes turns with the lock `x` for as long as it lives, and says `goes` once it had the first.
    pub fn flood(endpoint: &str, turns: Turns) -> Self {
        Self::start("flood", |command| {
            command
                .env(ENDPOINT, endpoint)
                .env(TURNS, turns.to_string())
        })
    }

    /// A process that writes the values of so many locks, drops its client, and ends. `closes` says whether it closes it before.
    pub fn writer(endpoint: &str, count: usize, closes: bool) -> Self {
        let part = if closes { "writer" } else { "hasty writer" };
        Self::start(part, |command| {
            command
                .env(ENDPOINT, endpoint)
                .env(COUNT, count.to_string())
        })
    }

    /// A process that takes the lock `x` to write, lets go of it and of its client, and ends.
    pub fn passer_by(endpoint: &str) -> Self {
        Self::start("passer-by", |command| command.env(ENDPOINT, endpoint))
    }

    /// A process that serves, and says `listens` with its address, and `grace` with milliseconds.
    pub fn server(dir: &Path, lease: Duration) -> Self {
        let lease = lease.as_millis().to_string();
        Self::start("server", |command| {
            command.env(DIR, dir).env(LEASE_MS, lease)
        })
    }

    fn start(part: &str, more: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        let program = std::env::current_exe().expect("this test");
        let mut command = Command::new(program);
        command
            .args(["--exact", "process", "--nocapture"])
            .env(PART, part)
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let mut child = more(&mut command).spawn().expect("started");
        let stdout = child.stdout.take().expect("piped");
        let lines = BufReader::new(stdout).lines();
        Self { child, lines }
    }

    /// The value of the next line that begins with `word`.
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

    pub fn signal(&self, signal: Signal) {
        let id = self.child.id().expect("it runs");
        let id = Pid::from_raw(id.cast_signed()).expect("not zero");
        kill_process(id, signal).expect("sent");
    }

    pub async fn ended(&mut self) {
        self.ended_within(PATIENCE).await;
    }

    pub async fn ended_within(&mut self, patience: Duration) {
        let ended = tokio::time::timeout(patience, self.child.wait()).await;
        ended.expect("the process ends").expect("waited for");
    }
}

/// The way in which somebody takes turns with a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turns {
    pub writes: bool,
    pub hold: Duration,
    pub pause: Duration,
}

impl Turns {
    /// One turn. Returns how long it waited.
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

    /// One turn after the other, without end.
    pub async fn go_on(self, lock: &RwLock) {
        loop {
            self.take(lock).await;
            tokio::time::sleep(self.pause).await;
        }
    }
}

impl Display for Turns {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let [hold, pause] = [self.hold, self.pause].map(|span| span.as_micros());
        write!(f, "{} {hold} {pause}", self.writes)
    }
}

impl FromStr for Turns {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words: Vec<_> = text.split(' ').collect();
        let [writes, hold, pause] = words[..] else {
            return Err(format!("`{text}` is no three words"));
        };
        let micros = |word: &str| {
            let micros = word.parse().map_err(|_| format!("`{word}` is no number"));
            micros.map(Duration::from_micros)
        };
        Ok(Self {
            writes: writes == "true",
            hold: micros(hold)?,
            pause: micros(pause)?,
        })
    }
}

/// Plays the part that the environment names; without one, nothing.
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
            "passer-by" => pass_by().await,
            "hasty writer" => drop(write().await),
            other => panic!("there is no part {other}"),
        }
    });
}

async fn pass_by() {
    drop(connected().await.rw_lock("x").write().await);
    // The test harness would take its time.
    std::process::exit(0);
}

async fn flood() {
    let client = connected().await;
    let lock = client.rw_lock("x");
    let turns: Turns = variable(TURNS).parse().expect("how it takes turns");
    turns.take(&lock).await;
    println!("{MARK}goes 1");
    turns.go_on(&lock).await;
}

async fn connected() -> Client {
    let client = Client::builder().endpoint(variable(ENDPOINT));
    // The server may be busy with what other tests do.
    let client = client.connect_timeout(PATIENCE).connect().await;
    client.expect("a server")
}

async fn hold() {
    let client = connected().await;
    let lock = client.rw_lock("x");
    let guard = lock.write().await.expect("granted");
    guard.set_value(b"of the holder").expect("it is held");
    println!("{MARK}held {}", guard.fence());
    let mut last_valid = Time::ZERO;
    loop {
        // Before the look: at that time it was valid.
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

/// Writes a value of its own into each of so many locks.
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

/// The value of the lock of that number.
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
    std::env::var(name).expect("set with the part")
}
