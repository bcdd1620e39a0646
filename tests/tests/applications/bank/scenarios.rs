//! Workloads that take the function under test as an argument.

use std::rc::Rc;

use rm_net::{RwLock, Semaphore};
use tokio::sync::{Mutex, Notify, mpsc, watch};
use tokio::time::sleep;

use super::harness::{Bank, Cluster};
use super::service::{CHECK_INTERVAL, Key, PAID_UNTIL, Result, Transfer};

pub(crate) const STALE_BALANCE: &str = "a balance is stale";

pub(crate) const ANN_PAYS: Transfer = Transfer {
    from: "ann",
    to: "ben",
    amount: 60,
};
pub(crate) const BEN_PAYS: Transfer = Transfer {
    from: "ben",
    to: "ann",
    amount: 7,
};

/// A replacement for `Bank::transfer`.
pub(crate) trait Handler: AsyncFn(&Bank, Transfer) -> Result + Copy + 'static {}

impl<F: AsyncFn(&Bank, Transfer) -> Result + Copy + 'static> Handler for F {}

/// Two processes transfer money in opposite directions.
pub(crate) fn opposite_transfers(handler: impl Handler) -> impl Fn(&Cluster<'_>) {
    move |cluster| {
        cluster.process("east").request(ANN_PAYS, handler);
        cluster.process("west").request(BEN_PAYS, handler);
    }
}

/// Two processes spend from an account that can cover only one of the transfers.
pub(crate) fn competing_transfers(handler: impl Handler) -> impl Fn(&Cluster<'_>) {
    move |cluster| {
        cluster.process("east").request(ANN_PAYS, handler);
        cluster.process("west").request(
            Transfer {
                amount: 70,
                ..ANN_PAYS
            },
            handler,
        );
    }
}

/// Four processes make two transfers each, with the amounts 1 to 8.
pub(crate) fn eight_transfers(handler: impl Handler) -> impl Fn(&Cluster<'_>) {
    move |cluster| {
        for (name, amount) in [("north", 1), ("east", 3), ("south", 5), ("west", 7)] {
            let process = cluster.process(name);
            process.request(Transfer { amount, ..ANN_PAYS }, handler);
            process.request(
                Transfer {
                    amount: amount + 1,
                    ..BEN_PAYS
                },
                handler,
            );
        }
    }
}

/// Two tasks of one process read a balance twice, while another process lowers it.
pub(crate) fn reads_during_a_transfer(
    balance: impl AsyncFn(&Bank, Key) -> Result<i64> + Copy + 'static,
) -> impl Fn(&Cluster<'_>) {
    move |cluster| {
        cluster.process("east").request(ANN_PAYS, Bank::transfer);
        let west = cluster.process("west");
        for _ in 0..2 {
            west.spawn(async move |bank| {
                for _ in 0..2 {
                    let before = bank.store.read(|ledger| ledger.value("ann"));
                    assert!(balance(bank, "ann").await? <= before, "{STALE_BALANCE}");
                }
                Ok(())
            });
        }
    }
}

/// Two processes campaign. A third task starts a new day, and stops them after the next check.
pub(crate) fn two_leaders_and_a_stopper(
    campaign: impl AsyncFn(&Bank, watch::Receiver<()>) -> Result + Copy + 'static,
) -> impl Fn(&Cluster<'_>) {
    move |cluster| {
        let (stop, stopped) = watch::channel(());
        for name in ["east", "west"] {
            let stopped = stopped.clone();
            cluster
                .process(name)
                .spawn(async move |bank| campaign(bank, stopped).await);
        }
        cluster.process("operator").spawn(async move |bank| {
            sleep(CHECK_INTERVAL / 2).await;
            bank.store.update(|ledger| ledger.today += 1);
            sleep(CHECK_INTERVAL / 2).await;
            drop(stop);
            Ok(())
        });
    }
}

/// Completes when the stopper of `two_leaders_and_a_stopper` has ended.
pub(crate) async fn closed(mut stopped: watch::Receiver<()>) {
    let _ = stopped.changed().await;
}

/// One process leads until another of its tasks calls `signal`.
pub(crate) fn leader_stopped_by(signal: fn(&Notify)) -> impl Fn(&Cluster<'_>) {
    move |cluster| {
        let east = cluster.process("east");
        let stop = Rc::new(Notify::new());
        let stopped = Rc::clone(&stop);
        east.spawn(async move |bank| {
            let leader = bank.lock(PAID_UNTIL).await?;
            loop {
                bank.pay_interest(leader.fence()).await?;
                tokio::select! {
                    biased;
                    () = stopped.notified() => return Ok(()),
                    reason = leader.lost() => return Err(reason.into()),
                    () = sleep(CHECK_INTERVAL) => {}
                }
            }
        });
        east.spawn_background(async move |_| {
            sleep(CHECK_INTERVAL).await;
            signal(&stop);
            Ok(())
        });
    }
}

/// A process makes a transfer while it prints a statement. Both tasks use a local journal.
pub(crate) fn transfer_and_statement(
    handler: impl AsyncFn(&Bank, Transfer, &Mutex<Vec<Transfer>>) -> Result + Copy + 'static,
) -> impl Fn(&Cluster<'_>) {
    move |cluster| {
        let east = cluster.process("east");
        let journal = Rc::new(Mutex::new(Vec::new()));
        let statement = Rc::clone(&journal);
        east.request(ANN_PAYS, async move |bank, transfer| {
            handler(bank, transfer, &journal).await
        });
        east.spawn(async move |bank| {
            let _entries = statement.lock().await;
            let _reader = RwLock::new(&bank.locks, "ann").read_owned().await?;
            Ok(())
        });
    }
}

/// A transfer reports its accounts over a channel of capacity 1, to a task that locks each one.
pub(crate) fn transfer_with_alerts(
    handler: impl AsyncFn(&Bank, Transfer, mpsc::Sender<Key>) -> Result + Copy + 'static,
) -> impl Fn(&Cluster<'_>) {
    move |cluster| {
        let east = cluster.process("east");
        let (alerts, mut inbox) = mpsc::channel(1);
        for transfer in [ANN_PAYS, BEN_PAYS] {
            let alerts = alerts.clone();
            east.request(transfer, async move |bank, transfer| {
                handler(bank, transfer, alerts).await
            });
        }
        east.spawn(async move |bank| {
            while let Some(account) = inbox.recv().await {
                let _reader = RwLock::new(&bank.locks, account).read_owned().await?;
            }
            Ok(())
        });
    }
}

/// Returns the semaphore that limits the cluster to two database connections.
pub(crate) fn connections(bank: &Bank) -> Semaphore {
    Semaphore::new(&bank.locks, "connections", 2)
}
