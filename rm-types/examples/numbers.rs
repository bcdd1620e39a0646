//! Example that generates unique order IDs with `IdRange` and increasing log positions with
//! `Sequence`.
//!
//! Run it with `cargo run -p rm-types --example numbers`.
//!
//! The example uses a single-process domain. Over a network, get the handles from a `Client`
//! instead.

use rm_types::doc::{block_on, domain};
use rm_types::{AcquireError, IdRange, Sequence};

fn main() -> Result<(), AcquireError> {
    let domain = domain();
    let orders = IdRange::new(&domain, "orders");
    let log = Sequence::new(&domain, "log");
    block_on(async {
        // Take one identifier or a whole batch. No other node ever gets the same ones.
        let single = orders.next().await?;
        let batch = orders.take(1_000).await?;
        println!("order {single}, and a batch of {}: {batch:?}", batch.len());

        // Sequence numbers are unique and increasing. Identifiers are cheaper, but only unique.
        let first = log.next().await?;
        let second = log.next().await?;
        println!("log positions {first} and {second}");
        assert!(first < second);
        Ok(())
    })
}
