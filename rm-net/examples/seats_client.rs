//! A client that reserves train seats. Pass the server's address as the first argument, as in
//! `seats_client 127.0.0.1:7600`.

mod seats;

use std::error::Error;

use rm_net::{AcquireError, Client};
use seats::{Seats, Train};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = std::env::args().nth(1).ok_or("give the server's address")?;
    let client = Client::from_env()
        .endpoint(server)
        .register(Train { seats: 40 })
        .await?;
    let train = client.resource::<Train>("IC 104");

    let window_and_aisle = train.acquire(Seats(0b11)).await?;
    println!("seats 1 and 2, token {}", window_and_aisle.fence());

    match train.try_acquire(Seats(0b110)).await {
        Err(AcquireError::Busy { holders }) => println!("seat 2 is {}", holders[0]),
        other => println!("{other:?}"),
    }

    drop(window_and_aisle);
    let three = train.acquire(Seats(0b111)).await?;
    println!("seats 1 to 3, token {}", three.fence());
    drop(three);
    client.close().await;
    Ok(())
}
