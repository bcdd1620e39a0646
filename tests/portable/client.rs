//! A client of the lock `x`, which runs the scenario that its first argument names.

use std::error::Error;
use std::{env, fs, io};

use rm_net::Client;

include!(concat!(env!("OUT_DIR"), "/lock_type.rs"));

type Outcome = Result<(), Box<dyn Error>>;

#[tokio::main]
async fn main() -> Outcome {
    let client = Client::from_env().register(Journal).await?;
    match env::args().nth(1).as_deref() {
        Some("append") => append(&client).await?,
        Some("count") => count(&client).await?,
        Some("hold") => hold(&client).await?,
        Some("values") => exchange_values(&client).await?,
        Some("leak") => {
            drop(client.rw_lock("x").write().await?);
            std::mem::forget(client);
            return Ok(());
        }
        other => return Err(format!("unknown scenario {other:?}").into()),
    }

    client.close().await;
    Ok(())
}

/// Holds a lock of the README's type until the input ends.
async fn append(client: &Client) -> Outcome {
    let journal = client.resource::<Journal>("x");
    let _guard = journal.acquire(Mode::Append).await?;
    println!("held");
    io::read_to_string(io::stdin())?;
    Ok(())
}

/// Adds its token to the file `tokens` until the file `done` exists. An overlap with another holder
/// would lose a line.
async fn count(client: &Client) -> Outcome {
    let lock = client.rw_lock("x");
    while !fs::exists("done")? {
        let guard = lock.write().await?;
        let tokens = fs::read_to_string("tokens")?;
        println!("held");
        guard.wanted().await?;
        fs::write("tokens", format!("{tokens}{}\n", guard.fence()))?;
    }
    Ok(())
}

/// Holds the lock until it is lost, and then acquires it again.
async fn hold(client: &Client) -> Outcome {
    let lock = client.rw_lock("x");
    let guard = lock.write().await?;
    println!("{}", guard.fence());
    guard.lost().await;
    drop(guard);
    println!("lost");

    println!("{}", lock.write().await?.fence());
    Ok(())
}

/// Passes more data to a second client than one read or write can carry.
async fn exchange_values(writer: &Client) -> Outcome {
    let reader = Client::from_env().await?;
    let mut exchanges = Vec::new();
    for number in 0..1_000_u32 {
        let value = number.to_le_bytes().repeat(250);
        let [ours, theirs] = [writer, &reader].map(|client| client.rw_lock(number.to_string()));
        ours.write().await?.set_value(&value)?;
        exchanges.push(async move {
            let guard = theirs.read().await.expect("granted");
            let found = guard.value().expect("held").expect("a value");
            assert_eq!(*found.bytes, *value);
        });
    }

    tokio::task::JoinSet::from_iter(exchanges).join_all().await;
    Ok(())
}
