//! Runs two instances of a bank against a real lock server.
//!
//! `tests/tests/applications/bank` runs the same service in a model.

mod ledger;
mod service;

use rm_net::{Client, Node};
use tokio::sync::watch;

use ledger::Ledger;
use service::{Bank, Key, PAID_UNTIL, Result, Store, Transfer, Write};

/// A ledger whose changes can be awaited.
type Database = watch::Sender<Ledger>;

impl Store for Database {
    async fn today(&self) -> Result<i64> {
        Ok(self.borrow().today)
    }

    async fn load(&self, key: Key, token: u64) -> Result<i64> {
        let mut value = 0;
        self.send_modify(|ledger| value = ledger.load(key, token));
        Ok(value)
    }

    async fn commit(&self, writes: &[Write]) -> Result {
        let mut result = Ok(());
        self.send_modify(|ledger| result = ledger.commit(writes));
        result
    }
}

/// Makes one transfer, and campaigns until either instance has paid today's interest.
async fn run(bank: &Bank<Database>, transfer: Transfer) -> Result {
    let mut changes = bank.store.subscribe();
    let paid = async {
        let _ = changes
            .wait_for(|ledger| ledger.value(PAID_UNTIL) == ledger.today)
            .await;
    };
    let (result, ()) = tokio::join!(bank.transfer(transfer), bank.campaign(paid));
    result
}

#[tokio::main]
async fn main() -> Result {
    let dir = tempfile::tempdir()?;
    let server = Node::builder()
        .listen("127.0.0.1:0")
        .data_dir(dir.path())
        .start()
        .await?;
    let address = server.addresses()[0].to_string();
    let clients = [
        Client::from_env().endpoint(&address).await?,
        Client::from_env().endpoint(&address).await?,
    ];

    let database = Database::new(Ledger::new());
    let [east, west] = clients
        .each_ref()
        .map(|client| Bank::new(client.domain(), database.clone()));
    tokio::try_join!(
        run(
            &east,
            Transfer {
                from: "ann",
                to: "ben",
                amount: 30
            }
        ),
        run(
            &west,
            Transfer {
                from: "ben",
                to: "ann",
                amount: 5
            }
        ),
    )?;

    let (ann, ben) = (east.balance("ann").await?, west.balance("ben").await?);
    println!("after two transfers and one day of interest, ann has {ann} and ben has {ben}");
    assert_eq!((ann, ben), (76, 126));

    for client in clients {
        client.close().await;
    }
    server.stop().await;
    Ok(())
}
