//! Byte-range locks on one file. Writers of different blocks do not conflict, and a reader of the
//! whole file waits for all of them.
//!
//! Several writers append blocks to a log. A scrubber reads the whole log, finds a bad block, and
//! repairs it without releasing the rest. Run it with `cargo run -p rm-types --example regions`.
//!
//! The example uses a single node without a network. The same code runs on any node or client that
//! has the type registered.

use std::time::Duration;

use rm_types::{AcquireError, ByteRange, doc};
use tokio::task::JoinSet;

const BLOCK: u64 = 4096;
const BLOCKS: u64 = 8;

fn block(index: u64) -> core::ops::Range<u64> {
    index * BLOCK..(index + 1) * BLOCK
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let domain = doc::domain();
    let log = ByteRange::new(&domain, "logs/today");

    let mut writers = JoinSet::new();
    for index in 0..BLOCKS {
        let log = log.clone();
        writers.spawn(async move {
            let guard = log
                .write(block(index))
                .label(format!("block {index}"))
                .await?;
            tokio::time::sleep(Duration::from_millis(10)).await;
            // From now on, the block's store rejects lower tokens.
            Ok::<u64, AcquireError>(guard.fence())
        });
    }
    tokio::task::yield_now().await;
    let busy = log.try_read(..BLOCKS * BLOCK).await.unwrap_err();
    println!("the writers run concurrently, one per block; reading everything fails: {busy}");

    let mut scrub = log.read(..BLOCKS * BLOCK).label("scrub").await?;
    println!(
        "the scrubber waited for {} writers and reads {:?}",
        writers.len(),
        scrub.range()
    );
    while let Some(fence) = writers.join_next().await {
        assert!(fence?? < scrub.fence());
    }

    scrub.upgrade(block(3)).await?;
    println!("block 3 is repaired:");
    for (range, mode) in scrub.pieces() {
        println!("  {range:?} {mode:?}");
    }
    assert!(
        log.try_read_cached(block(2)).is_some(),
        "others can read the remaining blocks"
    );
    assert!(log.try_read_cached(block(3)).is_none());

    // Release the scrubbed blocks, but keep the repaired one until it is on disk.
    let rest = scrub.split_at(4 * BLOCK)?;
    let mut repaired = scrub.split_at(3 * BLOCK)?;
    drop((scrub, rest));
    println!("only {:?} is held", repaired.range());
    let append = log.write(BLOCKS * BLOCK..).await?;
    repaired.downgrade(block(3))?;
    assert!(log.try_read_cached(block(3)).is_some());
    println!(
        "the block is on disk; appending at {}",
        append.range().start()
    );
    Ok(())
}
