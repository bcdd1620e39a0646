//! Measures the lock operations from Rust, with a client in this process.

use std::time::{Duration, Instant};

use rm_bench::stats::median_duration;
use rm_dlm::Mode;

use crate::{Measured, TURNS};

pub(crate) fn run(server: &str) -> Measured {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(measure(server))
}

async fn measure(server: &str) -> Measured {
    let client = rm_bench::client::connect(server).await.expect("connected");
    let mut spent: [Vec<Duration>; 5] = Default::default();
    for turn in 0..TURNS {
        let lock = client.dlm_lock(format!("new/{turn}"));
        // The first acquire goes to the server, and the second uses cached credit.
        for index in [4, 0] {
            let start = Instant::now();
            let guard = lock.lock(Mode::Ex).await.expect("the lock is free");
            spent[index].push(start.elapsed());
            drop(guard);
        }
        let lock = client.dlm_lock(format!("converts/{turn}"));
        let mut guard = lock.lock(Mode::Nl).await.expect("NL never conflicts");
        for (index, mode) in [(2, Mode::Ex), (3, Mode::Nl), (1, Mode::Ex)] {
            let start = Instant::now();
            guard.convert(mode).await.expect("no other holder exists");
            spent[index].push(start.elapsed());
        }
    }
    client.close().await;
    spent.map(|spent| median_duration(spent).as_secs_f64() * 1e6)
}
