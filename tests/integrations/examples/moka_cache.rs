//! The read cache of docs/guides/caching.md with moka, which limits its size and combines
//! concurrent misses into one load.

use std::error::Error;
use std::time::Duration;

use futures_util::future::try_join_all;
use moka::future::Cache;
use rm_net::rwlock::fencing::HighWaterMark;
use rm_net::{Client, Node};
use tokio::sync::Mutex;

type BoxError = Box<dyn Error + Send + Sync>;

struct ReadCache {
    client: Client,
    /// The values by key and token. Outdated entries are never read again, so moka evicts them.
    entries: Cache<(String, u64), u32>,
}

impl ReadCache {
    async fn connect(address: &str) -> Result<Self, BoxError> {
        // A value is useful only while the client caches the credit of its lock.
        let idle = Duration::from_secs(3_600);
        let client = Client::from_env().endpoint(address).cache_for(idle).await?;

        // A new token has no history, so the default policy would prefer outdated entries.
        let entries = Cache::builder().eviction_policy(moka::policy::EvictionPolicy::lru());
        let entries = entries.max_capacity(10_000).time_to_idle(idle).build();
        Ok(Self { client, entries })
    }

    async fn get(&self, key: &str, row: &Mutex<Row>) -> Result<u32, BoxError> {
        let guard = self.client.rw_lock(key).read_owned().await?;
        let token = guard.fence();
        let value = self
            .entries
            .try_get_with((key.into(), token), load(row, token));
        Ok(value.await?)
    }

    async fn set(&self, key: &str, row: &Mutex<Row>, value: u32) -> Result<(), BoxError> {
        let guard = self.client.rw_lock(key).write_owned().await?;
        let mut row = row.lock().await;
        row.mark = row.mark.admit_write(guard.fence())?;
        row.value = value;
        Ok(())
    }
}

/// An in-memory stand-in for a row of a shared database.
#[derive(Default)]
struct Row {
    value: u32,
    mark: HighWaterMark,
    loads: u32,
}

async fn load(row: &Mutex<Row>, token: u64) -> std::io::Result<u32> {
    tokio::time::sleep(Duration::from_millis(10)).await; // the database's latency

    let mut row = row.lock().await;
    row.mark = row.mark.raise_for_load(token);
    row.loads += 1;
    Ok(row.value)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let dir = tempfile::tempdir()?;
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = server.start().await?;
    let address = server.addresses()[0].to_string();

    let row = Mutex::default();
    let caches = [
        ReadCache::connect(&address).await?,
        ReadCache::connect(&address).await?,
    ];
    for (writer, price) in caches.iter().zip([10, 12]) {
        writer.set("price", &row, price).await?;
        let reads = caches.iter().cycle().map(|cache| cache.get("price", &row));
        assert_eq!(try_join_all(reads.take(100)).await?, [price; 100]);
    }

    println!("200 reads needed {} loads", row.into_inner().loads);
    Ok(())
}
