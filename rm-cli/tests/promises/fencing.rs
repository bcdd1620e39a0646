//! Tests of the documented guarantees for fencing tokens and the stores that check them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rm_net::fenced_file::FencedFile;
use rm_test_support::net::{Cluster, connect_with, long_cache, short_lease};
use rm_test_support::proxy::{Cable, Proxy};

use crate::{granted, write};

fn minutes_since_2020() -> u64 {
    let start_of_2020 = UNIX_EPOCH + Duration::from_secs(1_577_836_800);
    let elapsed = SystemTime::now().duration_since(start_of_2020);
    elapsed.expect("the clock is set").as_secs() / 60
}

#[tokio::test]
async fn tokens_from_an_empty_data_directory_start_at_the_current_minute() {
    let before = minutes_since_2020();
    let cluster = Cluster::start().await;
    let epoch = write(&cluster.client("a").await, "x").await.fence() >> 32;
    assert!((before..=minutes_since_2020() + 1).contains(&epoch));
}

#[tokio::test]
async fn tokens_rise_after_the_server_has_evicted_an_idle_lock() {
    let cluster = Cluster::start().await;
    let mut last = 0;
    for _ in 0..3 {
        let client = cluster.client("a").await;
        for _ in 0..10 {
            let token = write(&client, "x").await.fence();
            assert!(token > last && token % 2 == 1, "{token} after {last}");
            last = token;
        }
        client.close().await;
        cluster.assert_nothing_is_left().await;
    }
}

#[tokio::test]
async fn a_successor_gets_a_larger_token_than_any_that_a_disconnected_client_issued() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let lock = connect_with(&proxy.endpoint, "a", |builder| {
        short_lease(long_cache(builder))
    })
    .await
    .rw_lock("x");
    let mut last = granted(lock.write()).await.fence();

    proxy.set(Cable::Held);
    let unreported = std::iter::from_fn(|| lock.try_write_cached().map(|guard| guard.fence()));
    let first = last;
    last = unreported.take(10_000).last().unwrap_or(last);
    assert!(last > first);
    assert!(write(&cluster.client("b").await, "x").await.fence() > last);
}

#[tokio::test]
async fn a_fenced_file_refuses_a_writer_whose_lease_expired() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let late = connect_with(&proxy.endpoint, "late", short_lease).await;
    let late = write(&late, "x").await;
    let directory = tempfile::tempdir().expect("a directory");
    let file = FencedFile::new(directory.path().join("data")).expect("a valid path");
    file.write(late.fence(), b"old").expect("the first write");

    proxy.set(Cable::Held);
    let successor = write(&cluster.client("successor").await, "x").await;
    file.raise_mark(successor.fence()).expect("a newer token");
    assert!(file.write(late.fence(), b"late").is_err());
    file.write(successor.fence(), b"new")
        .expect("a newer token");
    assert!(file.read(late.fence()).is_err());
    let reader = successor.downgrade();
    assert!(file.write(reader.fence(), b"shared").is_err());
    let content = file.read(reader.fence()).expect("a newer token");
    assert_eq!(content.as_deref(), Some(&b"new"[..]));
}

#[cfg(feature = "etcd")]
#[test]
fn the_etcd_recipe_refuses_a_smaller_token_and_a_missing_mark() {
    let Some(etcd) = rm_net::testing::Etcd::start() else {
        return;
    };
    let is_admitted = |token: u64| {
        let condition = format!("value(\"mark\") < \"{:020}\"", token + 1);
        let script = format!("{condition}\n\nput mark {token:020}\nput data {token}\n\n\n");
        etcd.ctl_with_input(&["txn"], &script)
            .starts_with("SUCCESS")
    };
    assert!(!is_admitted(101));
    let _ = etcd.ctl(&["put", "mark", &format!("{:020}", 1)]);
    assert_eq!(
        [101, 101, 99, 103].map(is_admitted),
        [true, true, false, true]
    );

    for reader in [104_u64, 100] {
        let mark = format!("{:020}", reader | 1);
        let script = format!("value(\"mark\") < \"{mark}\"\n\nput mark {mark}\n\n\n");
        let _ = etcd.ctl_with_input(&["txn"], &script);
    }
    assert_eq!([103, 105].map(is_admitted), [false, true]);
}
