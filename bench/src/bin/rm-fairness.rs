//! A fairness benchmark that measures one process's waits under continuous contention. It compares
//! our lock with `flock` and `fcntl` file locks.
//!
//! ```text
//! cargo xtask bench fairness                                                       all of them
//! cargo run --release -p rm-bench --features network --bin rm-fairness -- readers  those whose name contains "readers"
//! ```
//!
//! Each output line covers one scenario and one lock. The contending processes (the *flood*) and
//! the measured process are instances of this program. The measured process acquires the lock
//! [`TURNS`] times, or as often as it can within [`TIME`], and reports each wait. An unfinished
//! wait counts with its duration up to that point. Random values come from fixed seeds, but OS
//! scheduling varies.
//!
//! The contending processes hold the lock and pause for random times, from 25 to 75 ms. With fixed
//! times, all readers would synchronize behind the first writer and stop overlapping.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rm_bench::stats::percentile;
use rm_net::Node;
use rm_rwlock::RwLock;
use rm_test_support::process::ChildGuard;
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use tokio::runtime::Runtime;

const TURNS: usize = 100;
const TIME: Duration = Duration::from_secs(30);
const HOLD: Duration = Duration::from_millis(50);

/// A scenario: the number and behavior of the contending processes, and the lock mode of the
/// measured process.
struct Scenario {
    what: &'static str,
    flood: (u64, Mode, Pace),
    between: Mode,
}

const SCENARIOS: [Scenario; 3] = [
    Scenario {
        what: "writer, 8 readers, half of the time each",
        flood: (8, Mode::Read, Pace::HalfOfTheTime),
        between: Mode::Write,
    },
    Scenario {
        what: "writer, 1 reader without a gap",
        flood: (1, Mode::Read, Pace::WithoutAGap),
        between: Mode::Write,
    },
    Scenario {
        what: "reader, 4 writers without a gap",
        flood: (4, Mode::Write, Pace::WithoutAGap),
        between: Mode::Read,
    },
];

const KINDS: [Kind; 3] = [Kind::Ours, Kind::Flock, Kind::Fcntl];

/// A parameter that is passed to a child process as a command-line word.
trait Word: Copy + Sized + 'static {
    const ALL: &[(&str, Self)];

    fn of(word: &str) -> Self {
        let known = Self::ALL.iter().find(|(name, _)| *name == word);
        known.unwrap_or_else(|| panic!("unknown word {word}")).1
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Fcntl,
    Flock,
    Ours,
}

impl Word for Kind {
    const ALL: &[(&str, Self)] = &[
        ("fcntl", Self::Fcntl),
        ("flock", Self::Flock),
        ("ours", Self::Ours),
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Read,
    Write,
}

impl Word for Mode {
    const ALL: &[(&str, Self)] = &[("read", Self::Read), ("write", Self::Write)];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// The pace of the measured process, which holds the lock briefly and then pauses.
    Between,
    HalfOfTheTime,
    WithoutAGap,
}

impl Word for Pace {
    const ALL: &[(&str, Self)] = &[
        ("between", Self::Between),
        ("half", Self::HalfOfTheTime),
        ("no-gap", Self::WithoutAGap),
    ];
}

impl Pace {
    /// Returns a hold time and the pause that follows it.
    fn draw(self, random: &mut fastrand::Rng) -> (Duration, Duration) {
        let mut about = |mean: Duration| {
            let most = mean.as_micros() as u64;
            mean / 2 + Duration::from_micros(random.u64(..most))
        };
        match self {
            Self::Between => (Duration::from_millis(1), about(HOLD)),
            Self::HalfOfTheTime => (about(HOLD), about(HOLD)),
            Self::WithoutAGap => (about(HOLD), Duration::ZERO),
        }
    }
}

/// One process's handle to the lock.
enum Lock {
    File(File, Kind),
    Ours(Runtime, RwLock),
}

impl Lock {
    /// Opens the lock at `place`, which is a server endpoint or a file path.
    fn open(kind: Kind, place: &str) -> Self {
        if kind != Kind::Ours {
            let file = File::options().read(true).write(true).open(place);
            return Self::File(file.expect("the lock file exists"), kind);
        }
        let runtime = runtime();
        let client = runtime
            .block_on(rm_bench::client::connect(place))
            .expect("connected");
        Self::Ours(runtime, client.rw_lock("bench"))
    }

    /// Waits for the lock, keeps it for `hold`, and returns how long it waited.
    fn take(&self, mode: Mode, hold: Duration) -> Duration {
        let asked = Instant::now();
        let hold = || {
            let waited = asked.elapsed();
            thread::sleep(hold);
            waited
        };
        match (self, mode) {
            (Self::File(file, kind), _) => {
                set(file, *kind, Some(mode));
                let waited = hold();
                set(file, *kind, None);
                waited
            }
            (Self::Ours(runtime, lock), Mode::Read) => {
                let _guard = runtime.block_on(async { lock.read().await.expect("granted") });
                hold()
            }
            (Self::Ours(runtime, lock), Mode::Write) => {
                let _guard = runtime.block_on(async { lock.write().await.expect("granted") });
                hold()
            }
        }
    }
}

fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build();
    runtime.expect("a runtime")
}

/// Locks the file, or unlocks it if `mode` is `None`.
fn set(file: &File, kind: Kind, mode: Option<Mode>) {
    let operation = match mode {
        Some(Mode::Read) => FlockOperation::LockShared,
        Some(Mode::Write) => FlockOperation::LockExclusive,
        None => FlockOperation::Unlock,
    };
    match kind {
        Kind::Fcntl => fcntl_lock(file, operation).expect("locked"),
        Kind::Flock => flock(file, operation).expect("locked"),
        Kind::Ours => unreachable!("not a file lock"),
    }
}

/// Runs a child process, which acquires the lock in an endless loop and prints each wait in
/// microseconds.
fn play(args: &[String]) {
    let [kind, mode, pace, seed, place] = args else {
        panic!("expected a kind, a mode, a pace, a seed and a lock location");
    };
    let (mode, pace) = (Mode::of(mode), Pace::of(pace));
    let lock = Lock::open(Kind::of(kind), place);
    let mut random = fastrand::Rng::with_seed(seed.parse().expect("a number"));
    println!("{ASKS}");
    loop {
        let (hold, pause) = pace.draw(&mut random);
        let waited = lock.take(mode, hold);
        // The contending processes print their waits too, because one line per acquire is cheap.
        println!("{}", waited.as_micros());
        thread::sleep(pause);
        println!("{ASKS}");
    }
}

/// The line that a child prints before each request.
const ASKS: &str = "asks";

/// A child process that is killed on drop.
struct Process {
    _child: ChildGuard,
    /// The completed waits.
    waits: mpsc::Receiver<Duration>,
    /// The start time of the pending request, if any.
    asked: Arc<Mutex<Option<Instant>>>,
}

impl Process {
    fn start(kind: Kind, mode: Mode, pace: Pace, seed: u64, place: &str) -> Self {
        let program = std::env::current_exe().expect("this program");
        let mut command = Command::new(program);
        command.args([PART, word(kind), word(mode), word(pace)]);
        command.args([&seed.to_string(), place]);
        let mut child = ChildGuard::spawn(command.stdout(Stdio::piped())).expect("started");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let (sender, waits) = mpsc::channel();
        let asked = Arc::new(Mutex::new(None));
        let last = Arc::clone(&asked);
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let asks = (line == ASKS).then(Instant::now);
                *last.lock().expect("the mutex is not poisoned") = asks;
                if asks.is_some() {
                    continue;
                }
                let micros = line.parse().expect("a number");
                if sender.send(Duration::from_micros(micros)).is_err() {
                    return;
                }
            }
        });
        Self {
            _child: child,
            waits,
            asked,
        }
    }
}

/// The first argument of a child process, which makes this program run as a child.
const PART: &str = "__part";

fn word<W: Word + PartialEq>(value: W) -> &'static str {
    let known = W::ALL.iter().find(|(_, other)| *other == value);
    known.expect("every value has a name").0
}

/// Returns the waits of the measured process in ascending order, and whether that process ran out
/// of time.
fn measure(scenario: &Scenario, kind: Kind, place: &str) -> (Vec<Duration>, bool) {
    let (count, mode, pace) = scenario.flood;
    let flood: Vec<_> = (0..count)
        .map(|seed| Process::start(kind, mode, pace, seed, place))
        .collect();
    for process in &flood {
        process
            .waits
            .recv_timeout(TIME)
            .expect("the flood process acquires the lock");
    }
    let between = Process::start(kind, scenario.between, Pace::Between, count, place);
    let started = Instant::now();
    let mut waits = Vec::new();
    let mut starves = false;
    while waits.len() < TURNS && !starves {
        let left = TIME.saturating_sub(started.elapsed());
        match between.waits.recv_timeout(left) {
            Ok(wait) => waits.push(wait),
            Err(_) => starves = true,
        }
    }
    if starves {
        let asked = *between.asked.lock().expect("the mutex is not poisoned");
        waits.extend(asked.map(|at| at.elapsed()));
    }
    waits.sort_unstable();
    (waits, starves)
}

fn line(scenario: &Scenario, kind: Kind, place: &str) {
    let (waits, starves) = measure(scenario, kind, place);
    let at = |percent: usize| {
        let wait = percentile(&waits, percent).expect("at least one wait");
        format!("{:.1}", wait.as_secs_f64() * 1_000.0)
    };
    let note = if starves { "and no more in time" } else { "" };
    println!(
        "{:<42} {:<6} {:>5} {:>9} {:>9} {:>9} {:>9}  {note}",
        scenario.what,
        word(kind),
        waits.len(),
        at(0),
        at(50),
        at(99),
        at(100),
    );
    std::io::stdout().flush().expect("written");
}

fn main() {
    let args: Vec<_> = std::env::args().skip(1).collect();
    if args.first().is_some_and(|first| first == PART) {
        play(&args[1..]);
        return;
    }
    let filter = args.first().map_or("", String::as_str);
    let is_asked = |what: &str| what.contains(filter);
    if !SCENARIOS.iter().any(|scenario| is_asked(scenario.what)) {
        return;
    }
    println!(
        "{:<42} {:<6} {:>5} {:>9} {:>9} {:>9} {:>9}",
        "waits in milliseconds", "lock", "turns", "least", "median", "99 %", "most"
    );
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = runtime();
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = runtime.block_on(server.start()).expect("started");
    let endpoint = server
        .local_addr()
        .expect("the server is listening")
        .to_string();
    for scenario in SCENARIOS.iter().filter(|scenario| is_asked(scenario.what)) {
        for kind in KINDS {
            let file = dir.path().join(format!("{}.lock", word(kind)));
            line(scenario, kind, place(kind, &endpoint, &file));
        }
    }
    runtime.block_on(server.stop());
}

/// Returns the lock's location: the server's endpoint, or the path of a newly created empty file.
fn place<'a>(kind: Kind, endpoint: &'a str, file: &'a Path) -> &'a str {
    if kind == Kind::Ours {
        return endpoint;
    }
    File::create(file).expect("created");
    file.to_str().expect("a plain path")
}
