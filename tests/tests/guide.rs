//! Verifies the resource types that the guide defines (docs/tutorial/resource-type.md).

#[path = "../../rm-net/examples/journal/mod.rs"]
#[expect(
    dead_code,
    reason = "verification builds its requests from the samples"
)]
mod journal;
#[path = "../../rm-net/examples/pool/mod.rs"]
mod pool;
#[path = "../../rm-net/examples/seats/mod.rs"]
mod seats;

use journal::Journal;
use pool::Pool;
use rm_net::verify::{self, Samples};
use rm_net::verify::{Failed, Specification};
use rm_types::{Ids, Units};
use seats::{Seats, Train};

#[test]
fn seats_type_passes_verification() -> Result<(), Failed> {
    let verified = Specification::new(Train { seats: 3 })
        .write("window", Seats(0b001), &["window", "pair", "row"])
        .write("pair", Seats(0b011), &["window", "pair", "row"])
        .write("row", Seats(0b111), &["window", "pair", "row"])
        .deployed_as(Train { seats: 40 })
        .verify()?;
    println!("{verified}");
    Ok(())
}

#[test]
fn journal_type_passes_verification() -> Result<(), Failed> {
    let verified = verify::verify(&Journal { users: 3 }, &Samples::new([Units(1), Units(3)]))?;
    println!("{verified}");
    Ok(())
}

#[test]
fn pool_type_passes_verification() -> Result<(), Failed> {
    let asks = [Ids::range(0, 1), Ids::range(0, 2), Ids::range(0, 3)];
    let verified = verify::verify(&Pool { gpus: 3 }, &Samples::new(asks))?;
    println!("{verified}");
    Ok(())
}
