//! Demonstrates the six lock modes. Prints their compatibility matrix, then updates a catalog while
//! a reader uses it.
//!
//! Run it with `cargo run -p rm-dlm --example six_modes`. The example uses a single node and no
//! network. On a client, get the lock with `client.dlm_lock(name)` and use it in the same way.

use rm_dlm::{AcquireError, DlmLock, Mode, doc};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let catalogue = DlmLock::new(&doc::domain(), "catalogue");

    println!("held     {}", Mode::ALL.map(Mode::name).join("  "));
    for held in Mode::ALL {
        let _guard = catalogue.lock(held).await?;
        let mut row = String::new();
        for asked in Mode::ALL {
            let answer = match catalogue.try_lock(asked).await {
                Ok(_guard) => "yes ",
                Err(AcquireError::Busy { .. }) => "-   ",
                Err(error) => return Err(error.into()),
            };
            row.push_str(answer);
        }
        println!("{held}       {}", row.trim_end());
    }

    // Prepare the catalog update in protected write mode (PW), which allows concurrent lookups.
    // Convert to exclusive mode (EX) only to apply the update.
    let mut change = catalogue.lock(Mode::Pw).label("new prices").await?;
    let lookup = catalogue.lock(Mode::Cr).await?;
    println!(
        "\n{} plans, {} looks things up",
        change.mode(),
        lookup.mode()
    );
    drop(lookup);
    change.convert(Mode::Ex).await?;
    change.set_value("edition 2")?;
    change.reduce(Mode::Cr)?;
    let edition = change.read_value().await?;
    let edition = edition.map(|value| String::from_utf8_lossy(&value.bytes).into_owned());
    println!("{} reads {}", change.mode(), edition.unwrap_or_default());
    Ok(())
}
