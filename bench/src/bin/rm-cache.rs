//! Compares the read cache of docs/guides/caching.md with a Redis `GET` for every read.
//!
//! One client reads random keys, and another client writes them. Operations run one at a time.
//! Redis is also the cache's store, so a miss costs a lock request and a Redis script. The lock
//! server runs on its own thread, and all messages use loopback. The two cases alternate in short
//! batches, so that background load affects them equally.
//!
//! ```text
//! cargo xtask bench cache
//! ```

#[path = "../../../rm-net/examples/read_cache/cache.rs"]
mod cache;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use cache::{ReadCache, Store};
use rm_bench::client::connect;
use rm_bench::line_socket::{LineSocket, Measured, start_redis};
use rm_bench::stats::median_duration;
use rm_bench::table::{print_header, row};
use rm_net::Node;
use tokio::runtime::Builder;

const KEYS: usize = 100;
const BATCHES: u64 = 40;
const OPERATIONS_PER_BATCH: usize = 500;

const VALUE: &str = "0123456789abcdef";
/// The first line of a reply that contains [`VALUE`].
const VALUE_HEADER: &str = "$16";

/// Loads a value, or saves `ARGV[2]`. Tokens are padded strings, because Lua rounds large numbers.
const FENCED_ACCESS: &str = "
    local is_late = ARGV[1] < (redis.call('get', KEYS[2]) or '')
    if not is_late then redis.call('set', KEYS[2], ARGV[1]) end
    if not ARGV[2] then return redis.call('get', KEYS[1]) end
    if is_late then return redis.error_reply('a late write') end
    return redis.call('set', KEYS[1], ARGV[2])";

struct Redis {
    socket: RefCell<LineSocket>,
    /// The hash of [`FENCED_ACCESS`].
    script: String,
}

impl Redis {
    fn read(&self, command: &[&str]) -> Measured<String> {
        let mut socket = self.socket.borrow_mut();
        socket.redis(command, VALUE_HEADER)?;
        socket.line()
    }

    fn write(&self, command: &[&str]) -> Measured<()> {
        self.socket.borrow_mut().redis(command, "+OK")
    }
}

impl Store for &Redis {
    async fn load(&self, key: &str, token: u64) -> Measured<String> {
        let mark = format!("{key}/mark");
        let token = format!("{token:020}");
        self.read(&["EVALSHA", &self.script, "2", key, &mark, &token])
    }

    async fn save(&self, key: &str, value: &str, token: u64) -> Measured<()> {
        let mark = format!("{key}/mark");
        let token = format!("{token:020}");
        self.write(&["EVALSHA", &self.script, "2", key, &mark, &token, value])
    }
}

#[derive(Default)]
struct Samples {
    reads: Vec<Duration>,
    writes: Vec<Duration>,
}

impl Samples {
    async fn add_batch(
        &mut self,
        seed: u64,
        write_percent: u32,
        read: impl AsyncFn(&str) -> Measured<String>,
        write: impl AsyncFn(&str) -> Measured<()>,
    ) -> Measured<()> {
        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..OPERATIONS_PER_BATCH {
            let key = random.usize(..KEYS).to_string();
            let is_write = random.u32(..100) < write_percent;

            let started = Instant::now();
            if is_write {
                write(&key).await?;
                self.writes.push(started.elapsed());
            } else {
                read(&key).await?;
                self.reads.push(started.elapsed());
            }
        }
        Ok(())
    }

    fn print(&self, title: &str) {
        let mean = |all: &[Duration]| all.iter().sum::<Duration>().checked_div(all.len() as u32);
        let median = Some(median_duration(self.reads.clone()));
        let show = |time: Duration| format!("{:.2} µs", time.as_secs_f64() * 1e6);

        let times = [median, mean(&self.reads), mean(&self.writes)];
        println!(
            "{}",
            row(title, times.map(|time| time.map(show).unwrap_or_default()))
        );
    }
}

async fn compare(address: &str, redis: &Redis) -> Measured<()> {
    let reader = ReadCache::new(connect(address).await?, redis);
    let writer = ReadCache::new(connect(address).await?, redis);
    for key in (0..KEYS).map(|key| key.to_string()) {
        writer.set(&key, VALUE).await?;
        reader.get(&key).await?;
    }

    print_header("| Case | Median read | Mean read | Mean write |");
    for percent in [0, 1, 10] {
        let mut direct = Samples::default();
        let mut cached = Samples::default();
        for seed in 0..BATCHES {
            let get = async |key: &str| redis.read(&["GET", key]);
            let set = async |key: &str| redis.write(&["SET", key, VALUE]);
            direct.add_batch(seed, percent, get, set).await?;

            let get = async |key: &str| reader.get(key).await;
            let set = async |key: &str| writer.set(key, VALUE).await;
            cached.add_batch(seed, percent, get, set).await?;
        }
        direct.print(&format!("Redis, {percent}% writes"));
        cached.print(&format!("Cache, {percent}% writes"));
    }
    Ok(())
}

fn main() -> Measured<()> {
    let (_process, mut socket) = start_redis()?;
    socket.redis(&["SCRIPT", "LOAD", FENCED_ACCESS], "$40")?;
    let redis = Redis {
        script: socket.line()?,
        socket: RefCell::new(socket),
    };

    let dir = tempfile::tempdir()?;
    let server_runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = server_runtime.block_on(server.without_thread().start())?;

    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(compare(&server.addresses()[0].to_string(), &redis))
}
