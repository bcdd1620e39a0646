//! Tests of bank transfers between accounts on several servers while the servers are killed,
//! individually and together. Money must be conserved, and each transfer must be applied once or
//! not at all, matching the outcome that its client received.
//!
//! Each transfer also writes a marker object on the servers of its two accounts, and adds an entry
//! to a stored list of transfers. Only the client that makes the transfer writes these objects, and
//! it does so unconditionally. A duplicated or late transfer therefore shows up in the markers, and
//! a lost one in the list.
//!
//! Each transfer adds its amount to a per-client counter. Meanwhile a separate task moves one
//! object between two servers by deleting and recreating it, and every snapshot must find that
//! object exactly once.
//!
//! A failure prints `RM_SEED=n`, which reproduces the same choice of transfers and kills.
//! `RM_LONG=n` runs each test for `n` minutes instead of 15 seconds.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use rm_net::Client;
use rm_net::objects::{
    CommitError, Object, ObjectTransaction, Seen, TransactionId, TransactionOutcome,
};
use rm_test_support::cli::{rmctl, rmd_at};
use rm_test_support::net::connect;
use rm_test_support::process::{Running, TIMEOUT, code, finish, stderr, stdout};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const MOVERS: usize = 8;
/// The number of accounts per server.
const ACCOUNTS: usize = 4;
/// The initial balance of each account.
const MONEY: i64 = 1_000;
/// The delay before a failed query is retried.
const AGAIN: Duration = Duration::from_millis(20);
/// The time limit for all transactions to finish after the last kill.
const SETTLED: Duration = Duration::from_secs(10);
/// The maximum number of objects per read.
const READ_BATCH: usize = 512;

/// Returns how long each test keeps making transfers.
fn duration() -> Duration {
    let minutes = std::env::var("RM_LONG").ok();
    let minutes = minutes.map(|text| text.parse().expect("RM_LONG is a number of minutes"));
    minutes.map_or(Duration::from_secs(15), |minutes: u64| {
        Duration::from_secs(60 * minutes)
    })
}

fn seed() -> u64 {
    let given = std::env::var("RM_SEED").ok();
    let given = given.map(|text| text.parse().expect("RM_SEED is a number"));
    given.unwrap_or_else(|| fastrand::u64(..1 << 32))
}

fn address(dir: &Path, node: usize) -> String {
    format!("unix:{}", dir.join(format!("n{node}.sock")).display())
}

fn object(node: usize, key: &str) -> Object {
    Object::new(&format!("n{node}"), key.as_bytes()).expect("a valid name")
}

fn account(node: usize, number: usize) -> Object {
    object(node, &format!("accounts/{number}"))
}

fn number(seen: &Seen) -> i64 {
    let text = seen.value.as_deref().map(String::from_utf8_lossy);
    text.map_or(0, |text| text.parse().expect("a number"))
}

/// A group of object servers that are configured as each other's peers.
struct Bank {
    dir: TempDir,
    servers: Vec<Option<Running>>,
}

impl Bank {
    fn start(nodes: usize) -> Self {
        let mut bank = Self {
            dir: tempfile::tempdir().expect("a directory"),
            servers: (0..nodes).map(|_| None).collect(),
        };
        (0..nodes).for_each(|node| bank.start_one(node));
        bank
    }

    fn start_one(&mut self, node: usize) {
        let dir = self.dir.path();
        let mut command = rmd_at(&address(dir, node), &dir.join(format!("n{node}")));
        let others = (0..self.servers.len()).filter(|other| *other != node);
        let others = others.map(|other| format!("n{other}={}", address(dir, other)));
        let servers = others.collect::<Vec<_>>().join(",");
        command.args(["--name", &format!("n{node}"), "--objects"]);
        command.args(["--object-servers", &servers]);
        let server = Running::start(command);
        assert!(server.lines.next().is_some(), "{:?}", server.errors.next());
        self.servers[node] = Some(server);
    }

    fn kill(&mut self, node: usize) {
        // Dropping the process kills it and waits for it.
        self.servers[node] = None;
    }

    /// Kills and restarts servers until `until`. Returns the number of kills.
    async fn trouble(mut self, mut random: Rng, until: Instant) -> (Self, usize) {
        let mut kills = 0;
        while Instant::now() < until {
            sleep(Duration::from_millis(random.u64(50..1_200))).await;
            let mut victims: Vec<_> = (0..self.servers.len()).collect();
            random.shuffle(&mut victims);
            victims.truncate(if random.u8(..4) == 0 { 2 } else { 1 });
            for victim in &victims {
                self.kill(*victim);
                kills += 1;
            }
            for victim in victims {
                sleep(Duration::from_millis(random.u64(..500))).await;
                self.start_one(victim);
            }
        }
        (self, kills)
    }

    /// Polls `rmctl txn ls` until no server has a pending transaction.
    async fn until_nothing_is_pending(&self) {
        let start = Instant::now();
        loop {
            let endpoint = address(self.dir.path(), 0);
            let output = finish(rmctl(&["--json", "--endpoints", &endpoint, "txn", "ls"]));
            if code(&output) == Some(0) && output.stdout.is_empty() {
                return;
            }
            let seen = (stdout(&output), stderr(&output));
            assert!(start.elapsed() < SETTLED, "still pending: {seen:?}");
            sleep(AGAIN).await;
        }
    }
}

/// A client's own record of its transfers.
#[derive(Default)]
struct Transfers {
    /// The committed transfers: source, destination and amount.
    done: BTreeMap<u64, (Object, Object, i64)>,
    /// The failed transfers and their reasons.
    refused: BTreeMap<u64, String>,
    /// The last committed transfer at each server.
    marks: BTreeMap<usize, u64>,
    /// The number of transfers whose outcome had to be queried afterwards.
    asked: usize,
}

/// A client that makes transfers.
struct Mover {
    client: Client,
    name: usize,
    nodes: usize,
    random: Rng,
    history: Transfers,
}

impl Mover {
    fn entry(&self, node: usize, transfer: u64) -> Object {
        object(node, &format!("ledger/{}/{transfer}", self.name))
    }

    fn mark(&self, node: usize) -> Object {
        object(node, &format!("marks/{}", self.name))
    }

    fn turnover(&self) -> Object {
        object(self.name % self.nodes, &format!("turnover/{}", self.name))
    }

    async fn work(mut self, is_over: Arc<AtomicBool>) -> Self {
        let mut transfer = 0;
        // `Relaxed` is enough, because the flag does not order any other read.
        while !is_over.load(Ordering::Relaxed) {
            transfer += 1;
            self.transfer(transfer).await;
        }
        self
    }

    /// Transfers money between two accounts, which are usually on different servers.
    async fn transfer(&mut self, transfer: u64) {
        let places = [0; 2].map(|_| self.random.usize(..self.nodes));
        let [from, to] = places.map(|node| account(node, self.random.usize(..ACCOUNTS)));
        if from == to {
            return;
        }
        let marks = places.map(|node| self.mark(node));
        let objects = [&from, &to, &marks[0], &marks[1]];
        let Ok(seen) = self.client.snapshot(objects).await else {
            return sleep(AGAIN).await;
        };
        for (place, mark) in places.iter().zip(&seen[2..]) {
            let last = self.history.marks.get(place).copied().unwrap_or(0);
            let now = number(mark).cast_unsigned();
            let why = self.history.refused.get(&now);
            assert_eq!(
                now, last,
                "{}: was reported as failed with {why:?}",
                mark.object
            );
        }
        let amount = self.random.i64(1..10);
        let mut change = self.client.transaction().label("transfer");
        for (seen, amount) in seen.iter().zip([-amount, amount]) {
            let value = number(seen) + amount;
            change = change.expect(&seen.object, seen.version);
            change = change.put(&seen.object, value.to_string());
        }
        for mark in &marks {
            change = change.put(mark, transfer.to_string());
        }
        let change = change.put(&self.entry(places[0], transfer), amount.to_string());
        let change = change.add(&self.turnover(), amount);
        match self.carry_out(change).await {
            Ok(()) => {
                self.history
                    .marks
                    .extend(places.map(|node| (node, transfer)));
                self.history.done.insert(transfer, (from, to, amount));
            }
            Err(why) => drop(self.history.refused.insert(transfer, why)),
        }
    }

    /// Commits the transaction. Randomly chosen commits are canceled midway.
    ///
    /// # Errors
    ///
    /// Returns the reason if the transaction was not committed.
    async fn carry_out(&mut self, change: ObjectTransaction) -> Result<(), String> {
        let id = change.id();
        let time_limit = match self.random.u8(..8) {
            0 => Duration::from_micros(self.random.u64(..20_000)),
            _ => TIMEOUT,
        };
        match timeout(time_limit, change.into_future()).await {
            Ok(Ok(_)) => Ok(()),
            Err(_) | Ok(Err(CommitError::Unknown { .. })) => {
                self.history.asked += 1;
                let was_done = was_done(&self.client, id).await;
                was_done
                    .then_some(())
                    .ok_or_else(|| format!("a later query reported {id} as not committed"))
            }
            Ok(Err(CommitError::Invalid { text } | CommitError::NotAllowed { text })) => {
                panic!("{text}")
            }
            Ok(Err(why)) => Err(format!("{id}: {why}")),
        }
    }

    /// Compares the stored list of transfers with the outcomes that this client received.
    async fn check(&self) {
        let Transfers { done, refused, .. } = &self.history;
        let turnover = self
            .client
            .snapshot([&self.turnover()])
            .await
            .expect("read");
        let amounts = done.values().map(|(_, _, amount)| amount);
        assert_eq!(number(&turnover[0]), amounts.sum::<i64>());
        let transfers: Vec<_> = done.keys().chain(refused.keys()).copied().collect();
        for transfers in transfers.chunks(READ_BATCH / self.nodes) {
            let entries = transfers.iter().flat_map(|transfer| {
                let nodes = 0..self.nodes;
                nodes.map(|node| (*transfer, self.entry(node, *transfer)))
            });
            let (transfers, entries): (Vec<_>, Vec<_>) = entries.unzip();
            let seen = self.client.snapshot(&entries).await.expect("read");
            for (transfer, seen) in transfers.iter().zip(seen) {
                let done = done.get(transfer);
                let expected = done.filter(|(from, ..)| from.node() == seen.object.node());
                let expected = expected.map_or(0, |(_, _, amount)| *amount);
                assert_eq!(number(&seen), expected, "{}: {done:?}", seen.object);
            }
        }
    }
}

/// Polls until the transaction's outcome is known. Returns `true` if it committed.
async fn was_done(client: &Client, id: TransactionId) -> bool {
    let start = Instant::now();
    loop {
        match client.outcome(id).await {
            Ok(TransactionOutcome::Committed(_)) => return true,
            Ok(TransactionOutcome::NotDone) => return false,
            outcome => assert!(start.elapsed() < TIMEOUT, "{id}: still {outcome:?}"),
        }
        sleep(AGAIN).await;
    }
}

/// Returns all accounts on `nodes` servers.
fn accounts(nodes: usize) -> Vec<Object> {
    let all = (0..nodes).flat_map(|node| (0..ACCOUNTS).map(move |number| account(node, number)));
    all.collect()
}

/// Repeatedly takes a snapshot of all accounts and checks that the sum is constant. Returns the
/// number of snapshots.
async fn audit(client: Client, nodes: usize, is_over: Arc<AtomicBool>) -> usize {
    let accounts = accounts(nodes);
    let total = MONEY * i64::try_from(accounts.len()).expect("the count fits");
    let mut looks = 0;
    while !is_over.load(Ordering::Relaxed) {
        if let Ok(seen) = client.snapshot(&accounts).await {
            assert_eq!(seen.iter().map(number).sum::<i64>(), total, "{seen:?}");
            looks += 1;
        }
        sleep(AGAIN).await;
    }
    looks
}

/// Repeatedly moves the `owner` object between two servers, and checks that each snapshot finds it
/// on exactly one.
async fn move_record(client: Client, is_over: Arc<AtomicBool>) {
    let places = [object(0, "owner"), object(1, "owner")];
    while !is_over.load(Ordering::Relaxed) {
        let Ok(seen) = client.snapshot(&places).await else {
            sleep(AGAIN).await;
            continue;
        };
        let (present, absent): (Vec<_>, Vec<_>) = seen.iter().partition(|seen| seen.version > 0);
        let ([from], [to]) = (&present[..], &absent[..]) else {
            panic!("the record must exist exactly once: {seen:?}");
        };
        let change = client.transaction().expect(&from.object, from.version);
        // Exactly one record exists afterward, whether or not the transaction commits.
        drop(change.delete(&from.object).put(&to.object, b"1").await);
    }
}

async fn money_survives(nodes: usize) {
    let seed = seed();
    eprintln!("RM_SEED={seed}");
    let mut random = Rng::with_seed(seed);
    let bank = Bank::start(nodes);
    let endpoints: Vec<_> = (0..nodes).map(|n| address(bank.dir.path(), n)).collect();
    let client = connect(&endpoints[0], "client").await;
    let open = accounts(nodes).into_iter();
    let open = open.fold(client.transaction(), |open, account| {
        open.put(&account, MONEY.to_string())
    });
    open.put(&object(0, "owner"), b"1")
        .await
        .expect("committed");

    let is_over = Arc::new(AtomicBool::new(false));
    let mut movers = JoinSet::new();
    for name in 0..MOVERS {
        let client = Client::connect(&endpoints[name % nodes]).await;
        let mover = Mover {
            client: client.expect("connected"),
            name,
            nodes,
            random: random.fork(),
            history: Transfers::default(),
        };
        movers.spawn(mover.work(Arc::clone(&is_over)));
    }
    let couriers = (0..3).map(|_| move_record(client.clone(), Arc::clone(&is_over)));
    let couriers: JoinSet<_> = couriers.collect();
    let auditor = tokio::spawn(audit(client.clone(), nodes, Arc::clone(&is_over)));
    let (bank, kills) = bank.trouble(random, Instant::now() + duration()).await;
    is_over.store(true, Ordering::Relaxed);
    let movers = timeout(2 * TIMEOUT, movers.join_all()).await;
    let movers = movers.expect("every transfer finishes");
    let looks = auditor.await.expect("the sum was always the same");
    couriers.join_all().await;
    bank.until_nothing_is_pending().await;

    let mut balances: BTreeMap<_, _> = accounts(nodes).into_iter().map(|a| (a, MONEY)).collect();
    for mover in &movers {
        mover.check().await;
        for (from, to, amount) in mover.history.done.values() {
            *balances.get_mut(from).expect("an account") -= amount;
            *balances.get_mut(to).expect("an account") += amount;
        }
    }
    let seen = client.snapshot(balances.keys()).await.expect("read");
    let found: BTreeMap<_, _> = seen.iter().map(|s| (s.object.clone(), number(s))).collect();
    assert_eq!(found, balances);
    let count =
        |f: fn(&Transfers) -> usize| movers.iter().map(|mover| f(&mover.history)).sum::<usize>();
    let (done, refused) = (
        count(|history| history.done.len()),
        count(|history| history.refused.len()),
    );
    let (asked, sum) = (count(|history| history.asked), found.values().sum::<i64>());
    eprintln!(
        "{nodes} servers, {kills} kills: {done} transfers committed, {refused} failed, \
         {asked} queried later; the sum was {sum} in all {looks} snapshots"
    );
    assert!(done > 0 && looks > 0, "the test made no progress");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn money_is_conserved_when_two_servers_crash() {
    money_survives(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn money_is_conserved_when_three_servers_crash() {
    money_survives(3).await;
}
