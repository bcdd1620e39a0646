//! The service and correct variants of it, which the model must accept.

use std::collections::HashMap;

use rm_loom::app::Model;
use rm_net::{AcquireError, RwLock};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::harness::{Bank, passes, settle};
use super::scenarios::{
    ANN_PAYS, closed, competing_transfers, connections, eight_transfers, leader_stopped_by,
    opposite_transfers, reads_during_a_transfer, transfer_and_statement, transfer_with_alerts,
    two_leaders_and_a_stopper,
};
use super::service::{Cached, LOCK_TIMEOUT, RETRY_DELAY, Result, Store, Transfer, Write};

#[test]
fn opposite_transfers_keep_the_balances() {
    passes(Model::strict(), opposite_transfers(Bank::transfer));
}

#[test]
fn eight_transfers_keep_the_balances() {
    passes(Model::strict(), eight_transfers(Bank::transfer));
}

#[test]
fn cached_balances_are_current() {
    passes(Model::strict(), reads_during_a_transfer(Bank::balance));
}

#[test]
fn two_leaders_pay_interest_once_per_day() {
    let scenario = two_leaders_and_a_stopper(async |bank, stop| {
        bank.campaign(closed(stop)).await;
        Ok(())
    });
    passes(Model::strict(), scenario);
}

#[test]
fn a_background_leader_does_not_disturb_a_transfer() {
    passes(Model::strict(), |cluster| {
        cluster.process("east").request(ANN_PAYS, Bank::transfer);
        cluster.process("west").spawn_background(async |bank| {
            bank.campaign(std::future::pending()).await;
            Ok(())
        });
    });
}

#[test]
fn tokio_timeouts_in_a_fixed_order_form_no_cycle() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let ann = timeout(LOCK_TIMEOUT, RwLock::new(&bank.locks, "ann").write_owned()).await??;
        let ben = timeout(LOCK_TIMEOUT, RwLock::new(&bank.locks, "ben").write_owned()).await??;
        let (from, to) = if t.from == "ann" {
            (ann, ben)
        } else {
            (ben, ann)
        };
        settle(bank, t, from.fence(), to.fence()).await
    });
    passes(Model::strict(), scenario);
}

#[test]
fn hash_map_order_is_harmless_after_locking() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        let mut writes = Vec::new();
        for (account, (amount, guard)) in
            HashMap::from([(t.from, (-t.amount, &from)), (t.to, (t.amount, &to))])
        {
            writes.push(bank.prepare(account, amount, guard.fence()).await?);
        }
        bank.store.commit(&writes).await
    });
    passes(Model::strict(), scenario);
}

#[test]
fn a_lock_transaction_retries_after_a_deadlock() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let [from, to] = [t.from, t.to].map(|account| RwLock::new(&bank.locks, account));
        let mut attempt = bank.locks.lock_transaction();
        loop {
            let from = from
                .write()
                .timeout(LOCK_TIMEOUT)
                .transaction(&attempt)
                .await?;
            match to.write().timeout(LOCK_TIMEOUT).transaction(&attempt).await {
                Ok(to) => return settle(bank, t, from.fence(), to.fence()).await,
                Err(AcquireError::WouldDeadlock { .. }) => drop(from),
                Err(error) => return Err(error.into()),
            }
            attempt = attempt.retry();
        }
    });
    passes(Model::strict(), scenario);
}

#[test]
fn trying_the_second_lock_allows_any_order() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        for _ in 0..3 {
            let from = bank.lock(t.from).await?;
            if let Ok(to) = RwLock::new(&bank.locks, t.to).try_write().await {
                return settle(bank, t, from.fence(), to.fence()).await;
            }
            drop(from);
            sleep(RETRY_DELAY).await;
        }
        Err("the accounts are busy".into())
    });
    passes(Model::strict(), scenario);
}

#[test]
fn an_unbiased_select_may_abandon_a_transfer_after_lease_loss() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        tokio::select! {
            result = settle(bank, t, from.fence(), to.fence()) => result,
            reason = from.lost() => Err(reason.into()),
            reason = to.lost() => Err(reason.into()),
        }
    });
    passes(Model::strict(), scenario);
}

#[test]
fn joined_loads_survive_two_faults() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        let (debit, credit) = tokio::try_join!(
            bank.prepare(t.from, -t.amount, from.fence()),
            bank.prepare(t.to, t.amount, to.fence()),
        )?;
        bank.store.commit(&[debit, credit]).await
    });
    passes(Model::strict().faults(2), scenario);
}

#[test]
fn retrying_a_failed_transfer_survives_three_faults() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        while bank.transfer(t).await.is_err() {
            sleep(RETRY_DELAY).await;
        }
        Ok(())
    });
    passes(Model::strict().faults(3), scenario);
}

#[test]
fn a_receipt_makes_a_retry_after_a_timeout_safe() {
    async fn transfer_once(bank: &Bank, t: Transfer) -> Result {
        let receipt = if t.from == "ann" {
            "receipt/ann"
        } else {
            "receipt/ben"
        };
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        if bank.store.load(receipt, from.fence()).await? == 1 {
            return Ok(());
        }
        let debit = bank.prepare(t.from, -t.amount, from.fence()).await?;
        let credit = bank.prepare(t.to, t.amount, to.fence()).await?;
        let receipt = Write {
            key: receipt,
            value: 1,
            token: from.fence(),
        };
        bank.store.commit(&[debit, credit, receipt]).await
    }
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        match timeout(LOCK_TIMEOUT, transfer_once(bank, t)).await {
            Ok(result) => result,
            Err(_elapsed) => transfer_once(bank, t).await,
        }
    });
    passes(Model::strict(), scenario);
}

#[test]
fn a_busy_leader_receives_notify_one() {
    passes(Model::strict(), leader_stopped_by(Notify::notify_one));
}

#[test]
fn a_tokio_mutex_outside_the_locks_cannot_deadlock() {
    let scenario = transfer_and_statement(async |bank, t, journal| {
        let mut entries = journal.lock().await;
        bank.transfer(t).await?;
        entries.push(t);
        Ok(())
    });
    passes(Model::strict(), scenario);
}

#[test]
fn sending_after_the_release_cannot_deadlock() {
    let scenario = transfer_with_alerts(async |bank, t, alerts| {
        bank.transfer(t).await?;
        alerts.send(t.from).await?;
        Ok(alerts.send(t.to).await?)
    });
    passes(Model::strict(), scenario);
}

#[test]
fn a_cache_may_be_filled_after_the_release() {
    let scenario = reads_during_a_transfer(async |bank, account| {
        let reader = RwLock::new(&bank.locks, account).read_owned().await?;
        let token = reader.fence();
        let cached = bank
            .cache()
            .remove(account)
            .filter(|cached| cached.token == token);
        let balance = match cached {
            Some(cached) => cached.balance,
            None => bank.store.load(account, token).await?,
        };
        reader.release().await?;
        bank.cache().insert(account, Cached { balance, token });
        Ok(balance)
    });
    passes(Model::strict(), scenario);
}

#[test]
fn an_upgrade_keeps_the_checked_balance() {
    let scenario = competing_transfers(async |bank: &Bank, t: Transfer| {
        let lock = RwLock::new(&bank.locks, t.from);
        let checker = lock.upgradable_read().timeout(LOCK_TIMEOUT).await?;
        let debit = bank.prepare(t.from, -t.amount, checker.fence()).await?;
        let from = checker.upgrade().or_release().await?;
        let to = bank.lock(t.to).await?;
        let credit = bank.prepare(t.to, t.amount, to.fence()).await?;
        bank.store
            .commit(&[
                Write {
                    token: from.fence(),
                    ..debit
                },
                credit,
            ])
            .await
    });
    passes(Model::strict(), scenario);
}

#[test]
fn acquiring_semaphore_units_together_cannot_deadlock() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let _permit = connections(bank).acquire_owned(2).await?;
        bank.transfer(t).await
    });
    passes(Model::strict(), scenario);
}

#[test]
fn one_outer_lock_allows_any_inner_order() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let _outer = bank.lock("accounts").await?;
        let from = bank.lock(t.from).await?;
        let to = bank.lock(t.to).await?;
        settle(bank, t, from.fence(), to.fence()).await
    });
    // A task that loses the outer lock can form a cycle, so this model has no lease loss.
    passes(
        Model::lenient()
            .failed_requests()
            .cancellation()
            .forbid_wait_cycles(),
        scenario,
    );
}
