//! The function `resize` of the service tutorial, without a changed line.

use std::error::Error;
use std::time::Duration;

use rm_loom::app::{Model, Shared};
use rm_net::Client;
use rm_net::rwlock::fencing::{HighWaterMark, Refused};

use crate::models::tickers::Verdict as _;

/// The storage of the service tutorial. It fails the model if a stale write takes effect.
struct Volume {
    stored: Shared<(u64, HighWaterMark)>,
    is_fenced: bool,
}

impl Volume {
    async fn set_size(&mut self, gigabytes: u64, token: u64) -> Result<(), Refused> {
        let is_fenced = self.is_fenced;
        let write = move |stored: &mut (u64, HighWaterMark)| {
            let admitted = stored.1.admit_write(token);
            assert!(is_fenced || admitted.is_ok(), "a stale write");
            *stored = (gigabytes, admitted?);
            Ok(())
        };
        self.stored.send_update(write).await
    }
}

#[rustfmt::skip]
async fn resize(client: &Client, volume: &mut Volume, size: u64) -> Result<u64, Box<dyn Error>> {
    let lock = client.rw_lock("volumes/42");
    let guard = lock.write().timeout(Duration::from_secs(30)).label("resize").await?;
    let token = guard.fence();
    tokio::select! {
        result = volume.set_size(size, token) => result?,
        reason = guard.lost() => return Err(reason.into()),
    }
    Ok(token)
}

#[test]
fn resize_of_the_service_tutorial_is_correct_only_with_fencing() {
    let (_, rest) = include_str!("resize.rs").split_once("skip]\n").unwrap();
    let (function, _) = rest.split_once("\n}\n").unwrap();
    assert!(include_str!("../../../docs/tutorial/rust-service.md").contains(function));

    for is_fenced in [true, false] {
        let verdict = Model::strict().verdict(move |world| {
            let stored = world.shared("volume", (10, HighWaterMark::NONE));
            for (name, size) in [("first", 20), ("second", 30)] {
                let stored = stored.clone();
                let mut volume = Volume { stored, is_fenced };
                world.node(name).spawn(async move |node| {
                    resize(node.client(), &mut volume, size).await.map(drop)
                });
            }
        });
        assert_eq!(verdict.is_ok(), is_fenced, "{verdict:?}");
    }
}
