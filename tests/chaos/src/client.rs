//! A client process that repeatedly acquires locks and records what it observes. One acquire, hold
//! and release is called a *turn*.
//!
//! A **worker** uses the registers (counter files) that the locks guard. Its *busy* tasks hold a
//! volume lock briefly, and its *keepers* hold an archive lock for about one lease period. Its
//! *visitors* wait for the locks of listeners and shells. A *careful* holder polls its guard. A
//! *careless* holder checks the guard only once, so after a pause it presents a stale fencing token
//! to the register.
//!
//! A **listener** holds locks for several lease periods and only awaits `lost()` or `wanted()`. Any
//! other call on a resource delivers a pending loss notification as a side effect, which would hide
//! a missing wake-up. A listener is therefore a separate process with one task per lock. The
//! periodic sweep of a busy client also delivers these notifications, so only `rmctl hold`, which
//! is idle, can reveal a wake-up that never comes.
//!
//! A **shell** takes its locks by running `rmctl`: see [`shell`].
//!
//! All random choices are determined by the seed, but the timing of grants is not.
//!
//! **Shutdown.** When its standard input is closed, the process finishes its current lock
//! operations and disconnects from the server. The process may be paused or killed at any time.

mod behavior;
pub(crate) mod shell;

use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use rm_core::lease::LEASE_MIN;
use rm_core::runtime::ResourceRef;
use rm_net::{Client, ClientBuilder};
use rm_rwlock::{AcquireError, Guard, LockMode, Mode as GuardMode, RwLockType};
use rm_test_support::proxy::Proxy;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::behavior::{Behavior, CARELESS_HOLDERS, Care, Turn, behaviors};
use crate::cluster::by_name;
use crate::heartbeat;
use crate::locks::lock_name;
use crate::record::{Event, Interface, Mode, Nanos, Recorder, now, variant};
use crate::register::{Answer, Register};

/// Number of private locks that a process reads once and keeps cached. After a fault, the process
/// then has many loans to return or to claim from a new server.
const CACHED: usize = 2_000;
/// The pause after a failed attempt to connect.
const RECONNECT: Duration = Duration::from_millis(50);
/// Interval at which a careful holder checks that its guard is still valid.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The amount by which workers and shells lower their scheduling priority.
const LOAD_NICENESS: i32 = 10;

/// The arguments of a client process.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ClientArgs {
    /// The node name that servers see
    #[arg(long)]
    name: String,
    /// The incarnation number for this name, starting at 1
    #[arg(long)]
    run: u32,
    /// A server's address; may be given several times
    #[arg(long = "endpoint", required = true)]
    endpoints: Vec<String>,
    /// How to reach the endpoints
    #[arg(long, value_enum, default_value_t = Route::Address)]
    route: Route,
    /// Read the servers' answers on the client's own runtime
    #[arg(long)]
    read_on_runtime: bool,
    /// The directory for records and registers
    #[arg(long)]
    dir: PathBuf,
    /// The servers' lease in milliseconds
    #[arg(long)]
    lease_ms: u64,
    /// Ask for two thirds of the servers' lease
    #[arg(long)]
    short_lease: bool,
    #[arg(long)]
    seed: u64,
    /// The kind of client
    #[arg(long, value_enum, default_value_t = Role::Worker)]
    role: Role,
    /// The index of a watched lock, which a listener or shell holds and a worker contends for; may
    /// be repeated
    #[arg(long)]
    watched: Vec<usize>,
    /// The path of the rmctl program that a shell client runs
    #[arg(long, default_value = "rmctl")]
    rmctl: PathBuf,
    /// Percentage of acquires after which the holder checks its guard only once
    #[arg(long, default_value_t = CARELESS_HOLDERS)]
    careless: u32,
    /// Keep using a lock after it is lost
    #[arg(long, hide = true)]
    ignore_loss: bool,
}

/// The way in which a client reaches its endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Route {
    Address,
    Name,
    /// By the name of a TCP proxy in the client's process
    Proxy,
}

impl ClientArgs {
    /// Rewrites the endpoints for the route, and returns the proxies that it needs.
    async fn apply_route(&mut self) -> Vec<Proxy> {
        let mut proxies = Vec::new();
        for endpoint in &mut self.endpoints {
            match self.route {
                Route::Address => {}
                Route::Name => *endpoint = by_name(endpoint),
                Route::Proxy => {
                    let proxy = Proxy::to(endpoint).await;
                    *endpoint = by_name(&proxy.endpoint);
                    proxies.push(proxy);
                }
            }
        }
        proxies
    }
}

/// A kind of client process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Role {
    Worker,
    Listener,
    Shell,
}

/// The extension of the file in which a process records its events.
pub(crate) const RECORD: &str = "record";

fn record_path(args: &ClientArgs) -> PathBuf {
    let name = process_name(&args.name, args.run);
    args.dir.join(format!("{name}.{RECORD}"))
}

/// The context that all tasks of the process share.
#[derive(Debug)]
struct Shared {
    args: ClientArgs,
    recorder: Recorder,
    /// The connection of a worker or listener process. A shell process has none, because it runs
    /// `rmctl`.
    client: Option<Client>,
    /// The counter that gives each turn (one acquire, hold and release) its number.
    turns: AtomicU64,
}

/// One task of a client process, which acquires locks in a loop.
struct Worker {
    shared: Arc<Shared>,
    behavior: Behavior,
    random: fastrand::Rng,
    stopped: watch::Receiver<bool>,
}

/// Runs a client process until it is stopped.
pub(crate) async fn run(mut args: ClientArgs) -> Result<(), String> {
    // Workers and shells use all the CPU time that they get. With equal shares, the servers would
    // fall behind and keep failing over after the faults have ended. New threads inherit the value.
    if args.role != Role::Listener {
        let lowered = rustix::process::nice(LOAD_NICENESS);
        lowered.map_err(|error| format!("cannot lower the priority: {error}"))?;
    }

    let _proxies = args.apply_route().await;
    let path = record_path(&args);
    heartbeat::start(&path)?;
    let recorder = Recorder::create(&path);
    let recorder =
        recorder.map_err(|error| format!("cannot create the record {path:?}: {error}"))?;
    let stopped = stdin_closed();
    let client = match args.role {
        Role::Shell => None,
        Role::Worker | Role::Listener => match connect(&args, &stopped).await {
            Some(client) => Some(client),
            None => return Ok(()),
        },
    };
    let seed = args.seed ^ (u64::from(args.run) << 32);
    let shared = Arc::new(Shared {
        args,
        recorder,
        client,
        turns: AtomicU64::new(1),
    });
    let mut tasks = JoinSet::new();
    if shared.args.role == Role::Worker {
        tasks.spawn(fill_cache(Arc::clone(&shared), stopped.clone()));
    }
    for (task, behavior) in (0..).zip(behaviors(&shared.args)) {
        let worker = Worker {
            shared: Arc::clone(&shared),
            behavior,
            random: fastrand::Rng::with_seed(seed.wrapping_mul(31).wrapping_add(task)),
            stopped: stopped.clone(),
        };
        tasks.spawn(worker.work());
    }
    while let Some(done) = tasks.join_next().await {
        done.map_err(|panic| format!("a task failed: {panic}"))?;
    }
    if let Some(client) = &shared.client {
        client.close().await;
    }
    Ok(())
}

impl Shared {
    fn client(&self) -> &Client {
        self.client.as_ref().expect("only a shell has no client")
    }
}

async fn fill_cache(shared: Arc<Shared>, stopped: watch::Receiver<bool>) {
    let process = process_name(&shared.args.name, shared.args.run);
    for n in 0..CACHED {
        let lock = shared.client().rw_lock(format!("cached/{process}/{n}"));
        tokio::select! {
            // Ignore the outcome. The other tasks test the lock guarantees.
            outcome = async { lock.read().await.map(drop) } => drop(outcome),
            () = stop_requested(stopped.clone()) => return,
        }
    }
}

/// Returns a flag that becomes `true` when standard input is closed.
fn stdin_closed() -> watch::Receiver<bool> {
    let (tx, rx) = watch::channel(false);
    std::thread::spawn(move || {
        // Nothing is ever written, so treat an error like end of input.
        drop(io::stdin().read(&mut [0; 1]));
        tx.send_replace(true);
    });
    rx
}

async fn stop_requested(mut stopped: watch::Receiver<bool>) {
    // If the sender was dropped, stop as well.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Retries until a server responds. Returns `None` if the process is asked to stop first.
async fn connect(args: &ClientArgs, stopped: &watch::Receiver<bool>) -> Option<Client> {
    loop {
        // Plaintext is safe here, because all other hosts are network namespaces on this machine.
        let builder = Client::builder().read_on_runtime(args.read_on_runtime);
        let mut builder = builder.name(&args.name).insecure();
        for endpoint in &args.endpoints {
            builder = builder.endpoint(endpoint);
        }
        let builder = with_crash_options(builder, args);
        tokio::select! {
            client = builder.connect() => match client {
                Ok(client) => return Some(client),
                Err(error) => eprintln!("not connected yet: {error}"),
            },
            () = stop_requested(stopped.clone()) => return None,
        }
        sleep(RECONNECT).await;
    }
}

/// Gives each worker a random subset of the options that let a server reclaim credit sooner. The
/// subset is the same for all incarnations of the worker.
fn with_crash_options(mut builder: ClientBuilder, args: &ClientArgs) -> ClientBuilder {
    if args.role != Role::Worker {
        return builder;
    }
    let mut random = fastrand::Rng::with_seed(args.seed);
    let lease = Duration::from_millis(args.lease_ms);
    if random.bool() {
        builder = builder.state_file(args.dir.join(format!("{}.state", args.name)));
    }
    if args.short_lease {
        builder = builder.lease((lease * 2 / 3).max(LEASE_MIN));
    }
    match random.u32(0..6) {
        0 => builder.cache_for(Duration::ZERO),
        1 => builder.cache_for(lease / 4),
        _ => builder,
    }
}

/// Awaits `future`, and also returns the time at which its last poll began.
async fn with_poll_time<F: IntoFuture>(future: F) -> (F::Output, Nanos) {
    let mut future = std::pin::pin!(future.into_future());
    std::future::poll_fn(|cx| {
        let at = now();
        future.as_mut().poll(cx).map(|output| (output, at))
    })
    .await
}

impl Worker {
    async fn work(mut self) {
        while !*self.stopped.borrow() {
            let turn = self.draw();
            self.take(turn).await;
            tokio::select! {
                () = sleep(self.draw_rest()) => {}
                () = stop_requested(self.stopped.clone()) => {}
            }
        }
    }

    async fn take(&mut self, turn: Turn) {
        let (lock, mode, interface) = (lock_name(turn.lock), turn.mode, turn.interface);
        self.record(now(), turn, Event::Asked { lock, mode });
        if interface != Interface::Polling {
            self.record(now(), turn, Event::Uses { interface });
        }
        match interface {
            Interface::Polling | Interface::Lost | Interface::Wanted => self.acquire(turn).await,
            Interface::RmctlHold => self.rmctl_hold(turn).await,
            Interface::RmctlLock => self.rmctl_lock(turn).await,
        }
    }

    /// Runs one turn (an acquire, hold and release) through the library.
    async fn acquire(&self, turn: Turn) {
        let lock = self.shared.client().rw_lock(lock_name(turn.lock));
        let stop = stop_requested(self.stopped.clone());
        match turn.mode {
            Mode::Read => tokio::select! {
                answer = with_poll_time(lock.read().timeout(turn.timeout)) => {
                    self.use_guard(turn, answer).await;
                }
                () = stop => self.give_up(turn),
            },
            Mode::Write => tokio::select! {
                answer = with_poll_time(lock.write().timeout(turn.timeout)) => {
                    self.use_guard(turn, answer).await;
                }
                () = stop => self.give_up(turn),
            },
        }
    }

    fn give_up(&self, turn: Turn) {
        let cause = "Stopped".to_owned();
        self.record(now(), turn, Event::Failed { cause });
    }

    /// Handles the result of an acquire. If the lock was granted, uses and then releases it.
    async fn use_guard<M, R>(
        &self,
        turn: Turn,
        (answer, polled): (Result<Guard<M, R>, AcquireError>, Nanos),
    ) where
        M: GuardMode,
        R: ResourceRef<RwLockType>,
    {
        let guard = match answer {
            Ok(guard) => guard,
            Err(error) => {
                let cause = variant(&error);
                return self.record(now(), turn, Event::Failed { cause });
            }
        };
        let token = guard.fence();
        // A pause may expire the guard before this process reads the clock again. The library
        // checks the lease during the last poll, so the hold had not ended when that poll began.
        let received = now();
        let is_valid = guard.is_valid() || self.shared.args.ignore_loss;
        let at = if is_valid { received } else { polled };
        self.record(at, turn, Event::Granted { token });
        if !self.check(turn, &guard) {
            return self.lost(turn, &guard).await;
        }
        if turn.interface != Interface::Polling {
            return self.listen(turn, guard).await;
        }
        let count = self.enter(turn, &guard).await;
        if !self.dwell(turn, &guard).await {
            return self.lost(turn, &guard).await;
        }
        if let Some(count) = count {
            self.leave(turn, &guard, count).await;
        }
        if self.shared.args.ignore_loss && !self.check(turn, &guard) {
            unreachable!("a holder that ignores losses never observes one");
        }
        self.give_back(turn, guard).await;
    }

    /// Holds a lock and waits only for `lost()` or `wanted()`, as `turn` specifies. Makes no other
    /// use of the guard until the release.
    async fn listen<M, R>(&self, turn: Turn, guard: Guard<M, R>)
    where
        M: GuardMode,
        R: ResourceRef<RwLockType>,
    {
        let loss = async {
            if turn.interface == Interface::Lost {
                return guard.lost().await;
            }
            loop {
                match guard.wanted().await {
                    Ok(_) => self.record(now(), turn, Event::Wanted),
                    Err(why) => return why,
                }
            }
        };
        tokio::select! {
            why = loss => {
                let cause = variant(&why);
                return self.record(now(), turn, Event::Lost { cause });
            }
            () = sleep(turn.hold) => {}
            () = stop_requested(self.stopped.clone()) => {}
        }
        self.give_back(turn, guard).await;
    }

    /// Returns `true` if the guard is still valid, and records the observation.
    fn check<M, R>(&self, turn: Turn, guard: &Guard<M, R>) -> bool
    where
        M: GuardMode,
        R: ResourceRef<RwLockType>,
    {
        // Read the clock first. If the guard is valid afterwards, it was also valid at this time.
        let at = now();
        let left = guard.valid_for().unwrap_or(Duration::ZERO);
        if !self.shared.args.ignore_loss && (left.is_zero() || !guard.is_valid()) {
            return false;
        }
        let left = u64::try_from(left.as_nanos()).unwrap_or(u64::MAX);
        self.record(at, turn, Event::Valid { left });
        true
    }

    async fn lost<M, R>(&self, turn: Turn, guard: &Guard<M, R>)
    where
        M: GuardMode,
        R: ResourceRef<RwLockType>,
    {
        let cause = variant(&guard.lost().await);
        self.record(now(), turn, Event::Lost { cause });
    }

    /// Accesses the lock's register (the file that it guards) for the first time after the grant.
    /// Returns `None` if the register rejects the fencing token.
    async fn enter<M, R>(&self, turn: Turn, guard: &Guard<M, R>) -> Option<u64>
    where
        M: GuardMode,
        R: ResourceRef<RwLockType>,
    {
        let token = guard.fence();
        match turn.mode {
            Mode::Read => self.read(turn, token).await,
            Mode::Write => {
                let open = move |register: Register, writer: String| register.open(token, &writer);
                let event = |count| Event::Opened { count };
                self.step(turn, open, event).await
            }
        }
    }

    /// Accesses the lock's register for the last time before the release. A writer increments the
    /// count. A reader reads it again, so that the checker can compare both values.
    async fn leave<M, R>(&self, turn: Turn, guard: &Guard<M, R>, count: u64)
    where
        M: GuardMode,
        R: ResourceRef<RwLockType>,
    {
        let token = guard.fence();
        match M::MODE {
            LockMode::Write => {
                let write = move |register: Register, writer: String| {
                    register.write(token, &writer, count + 1)
                };
                let event = |count| Event::Wrote { count };
                self.step(turn, write, event).await;
            }
            LockMode::Read | LockMode::Upgradable => {
                self.read(turn, token).await;
            }
        }
    }

    async fn read(&self, turn: Turn, token: u64) -> Option<u64> {
        let read = move |register: Register, _| register.read(token);
        self.step(turn, read, |count| Event::Read { count }).await
    }

    /// Accesses the register on a blocking thread, because the access may wait for a paused
    /// process.
    async fn step(
        &self,
        turn: Turn,
        work: impl FnOnce(Register, String) -> io::Result<Answer> + Send + 'static,
        event: impl FnOnce(u64) -> Event,
    ) -> Option<u64> {
        let args = &self.shared.args;
        let register = Register::of(&args.dir, &lock_name(turn.lock));
        let writer = writer_of(&process_name(&args.name, args.run), turn.op);
        let done = tokio::task::spawn_blocking(move || work(register, writer)).await;
        let answer = done
            .expect("no step panics")
            .expect("the register is accessible");
        // Read the clock after the access. A holder that is valid at this time was also valid
        // during the access.
        let at = now();
        match answer {
            Answer::Count(count) => {
                self.record(at, turn, event(count));
                Some(count)
            }
            Answer::Refused { mark } => {
                self.record(at, turn, Event::Refused { mark });
                None
            }
        }
    }

    /// Holds the lock for the planned time. Returns `false` if the holder polls its guard and finds
    /// that the lock is lost.
    async fn dwell<M, R>(&self, turn: Turn, guard: &Guard<M, R>) -> bool
    where
        M: GuardMode,
        R: ResourceRef<RwLockType>,
    {
        if turn.care == Care::Careless {
            sleep(turn.hold).await;
            return true;
        }
        let until = now().saturating_add(u64::try_from(turn.hold.as_nanos()).unwrap_or(0));
        while now() < until {
            sleep(POLL_INTERVAL).await;
            if !self.check(turn, guard) {
                return false;
            }
        }
        true
    }

    async fn give_back<M, R>(&self, turn: Turn, guard: Guard<M, R>)
    where
        M: GuardMode,
        R: ResourceRef<RwLockType>,
    {
        let at = now();
        match guard.release().await {
            Err(why) if !self.shared.args.ignore_loss => {
                let cause = variant(&why);
                self.record(now(), turn, Event::Lost { cause });
            }
            Ok(()) | Err(_) => self.record(at, turn, Event::Released),
        }
    }

    fn record(&self, at: u64, turn: Turn, event: Event) {
        self.shared.recorder.write(at, turn.op, event);
    }
}

/// Returns the name that identifies a process in record and register files.
fn process_name(name: &str, run: u32) -> String {
    format!("{name}.{run}")
}

/// Returns the name that identifies a writer in a register file.
pub(crate) fn writer_of(process: &str, op: u64) -> String {
    format!("{process}/{op}")
}
