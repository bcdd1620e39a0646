//! Tests of the caches in docs/guides/caching.md with eight clients and a server crash.

#[path = "../../../examples/read_cache"]
mod read_cache {
    pub(super) mod cache;
    pub(super) mod database;
}
#[path = "../../../examples/write_back"]
mod write_back {
    pub(super) mod cache;
    pub(super) mod disk;
}

use std::cell::Cell;
use std::sync::Arc;

use futures_util::future::join_all;
use rm_core::testing::fresh_seed;
use rm_core::testing::random::Random;
use rm_net::{Client, Node};
use rm_test_support::net::{connect, connect_with, long_cache, until, within};
use tempfile::TempDir;

use self::read_cache::cache::ReadCache;
use self::read_cache::database::Database;
use self::write_back::cache::WriteBack;
use self::write_back::disk::Disk;
use super::LONG;
use super::incarnation::NodeIncarnation;

const CLIENTS: usize = 8;
const ROUNDS: u8 = 40;

async fn serve(dir: &TempDir, address: &str) -> NodeIncarnation {
    let builder = Node::builder().name("server").lease(LONG);
    NodeIncarnation::start(
        builder
            .listen(address)
            .wait_if_empty(false)
            .data_dir(dir.path()),
    )
    .await
}

/// Runs the rounds of all clients concurrently, and crashes the server partway through.
async fn run_with_a_crash<C>(
    open: impl Fn(Client) -> C,
    round: impl AsyncFn(&mut C, usize, u8, &mut Random),
) {
    let seed = fresh_seed();
    println!("RM_SEED={seed}");
    let dir = tempfile::tempdir().expect("a directory");
    let server = serve(&dir, "127.0.0.1:0").await;
    let address = server.endpoint();

    let started = Cell::new(0);
    let has_crashed = Cell::new(false);
    let work = async |index: usize| {
        let mut random = Random::new(seed ^ index as u64);
        let mut cache = open(connect(&address, &index.to_string()).await);
        for number in 1..=ROUNDS {
            if number == ROUNDS / 4 {
                started.set(started.get() + 1);
            } else if number == ROUNDS / 2 {
                until("the server crashes", || has_crashed.get()).await;
            }
            within(
                "a round ends",
                round(&mut cache, index, number, &mut random),
            )
            .await;
        }
        cache
    };
    let restart = async {
        until("all clients work", || started.get() == CLIENTS).await;
        server.kill().await;
        has_crashed.set(true);
        serve(&dir, &address).await
    };
    tokio::join!(join_all((0..CLIENTS).map(work)), restart);
}

#[tokio::test]
async fn read_cache_is_never_stale() {
    let database = Database::default();
    let written = [const { Cell::new(0) }; CLIENTS];

    let open = |client| ReadCache::new(client, &database);
    run_with_a_crash(open, async |cache, own, number, random| {
        cache
            .set(&own.to_string(), &number.to_string())
            .await
            .expect("saved");
        written[own].set(number);

        for _ in 0..CLIENTS {
            let key = random.index(CLIENTS);
            let known = written[key].get();
            let value = cache.get(&key.to_string()).await.expect("loaded");
            assert!(value.parse().unwrap_or(0) >= known, "{value} after {known}");
        }
    })
    .await;
}

#[tokio::test]
async fn read_cache_hit_needs_neither_the_server_nor_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = serve(&dir, "127.0.0.1:0").await;
    let database = Database::default();
    let client = connect_with(&server.endpoint(), "web", long_cache).await;
    let cache = ReadCache::new(client, &database);
    cache.get("x").await.expect("loaded");

    server.kill().await;
    within("a hit", cache.get("x")).await.expect("cached");
    assert_eq!(database.loads("x"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_back_cache_loses_no_write() {
    // Each client writes its own region. All clients also write the area after the regions.
    const REGION: usize = 16;
    const END: u64 = (CLIENTS * REGION) as u64;
    let disk = Arc::new(Disk::new(&[0; (CLIENTS + 2) * REGION]));
    let written = [const { Cell::new(0) }; CLIENTS];

    let open =
        |client: Client| WriteBack::new(client.byte_range("disk"), Arc::clone(&disk), 1 << 20);
    run_with_a_crash(open, async |cache, own, number, random| {
        for start in [(own * REGION) as u64, END + random.below(REGION as u64)] {
            cache
                .write(start, &[number; REGION])
                .await
                .expect("granted");
        }
        written[own].set(number);

        let known = written.clone();
        let start = random.below(END - 5);
        let bytes = cache.read(start..start + 5).await.expect("granted");
        for (offset, byte) in (start as usize..).zip(bytes) {
            assert!(
                byte >= known[offset / REGION].get(),
                "byte {offset} is stale"
            );
        }

        if number == ROUNDS {
            assert_eq!(cache.sync().await, Ok(()));
        }
    })
    .await;
    assert_eq!(disk.read(0..END).await, [ROUNDS; CLIENTS * REGION]);
}

/// Runs `test` with an empty disk of 64 bytes and two clients, whose caches fit three extents.
async fn with_small_caches(test: impl AsyncFnOnce(&Disk, WriteBack, WriteBack)) {
    let dir = tempfile::tempdir().expect("a directory");
    let server = serve(&dir, "127.0.0.1:0").await;
    let disk = Arc::new(Disk::new(&[0; 64]));
    let open = async |name| {
        let client = connect(&server.endpoint(), name).await;
        WriteBack::new(client.byte_range("disk"), Arc::clone(&disk), 4_096)
    };
    within(
        "the test ends",
        test(&disk, open("a").await, open("b").await),
    )
    .await;
}

#[tokio::test]
async fn write_back_cache_limits_its_dirty_data() {
    with_small_caches(async |disk, writer, reader| {
        for offset in 0..64 {
            writer.write(offset, &[1]).await.expect("granted");
        }

        let stored: u8 = disk.read(0..64).await.iter().sum();
        assert!(stored >= 61, "only {stored} bytes are on the disk");
        assert_eq!(reader.read(0..64).await, Ok(vec![1; 64]));
    })
    .await;
}

#[tokio::test]
async fn write_back_cache_keeps_its_data_through_an_error_of_the_disk() {
    with_small_caches(async |disk, writer, reader| {
        writer.write(0, &[1]).await.expect("granted");
        disk.fail_next_write();
        assert_eq!(reader.read(0..1).await, Ok(vec![1]));
    })
    .await;
}
