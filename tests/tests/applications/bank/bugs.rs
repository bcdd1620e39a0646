//! Seeded bugs that the model must find.

use std::collections::HashMap;

use rm_loom::app::Model;
use rm_net::RwLock;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::harness::{Bank, OVERDRAWN, WRONG_BALANCE, fails, settle};
use super::scenarios::{
    STALE_BALANCE, closed, competing_transfers, connections, eight_transfers, leader_stopped_by,
    opposite_transfers, reads_during_a_transfer, transfer_and_statement, transfer_with_alerts,
    two_leaders_and_a_stopper,
};
use super::service::{
    ACCOUNTS, CHECK_INTERVAL, Cached, DAILY_INTEREST, LOCK_TIMEOUT, PAID_UNTIL, Result, Store,
    Transfer, Write,
};

const WAIT_CYCLE: &str = "a timeout ends a deadlock";
const DEADLOCK: &str = "deadlock: east";

/// A token that never raises a mark. If every task uses it for a row, that row is not fenced.
const UNFENCED: u64 = 0;

/// Commits the debit and the credit separately.
async fn transfer_in_two_commits(bank: &Bank, t: Transfer) -> Result {
    let (from, to) = bank.lock_both(t.from, t.to).await?;
    let debit = bank.prepare(t.from, -t.amount, from.fence()).await?;
    let credit = bank.prepare(t.to, t.amount, to.fence()).await?;
    bank.store.commit(&[debit]).await?;
    bank.store.commit(&[credit]).await
}

#[test]
fn request_timeouts_hide_a_wrong_lock_order() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let from = bank.lock(t.from).await?;
        let to = bank.lock(t.to).await?;
        settle(bank, t, from.fence(), to.fence()).await
    });
    fails(Model::strict(), WAIT_CYCLE, scenario);
}

#[test]
fn tokio_timeouts_hide_a_wrong_lock_order() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let from = timeout(LOCK_TIMEOUT, RwLock::new(&bank.locks, t.from).write_owned()).await??;
        let to = timeout(LOCK_TIMEOUT, RwLock::new(&bank.locks, t.to).write_owned()).await??;
        settle(bank, t, from.fence(), to.fence()).await
    });
    fails(Model::strict(), WAIT_CYCLE, scenario);
}

#[test]
fn locking_in_hash_map_order_forms_a_cycle() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let (mut guards, mut writes) = (Vec::new(), Vec::new());
        for (account, amount) in HashMap::from([(t.from, -t.amount), (t.to, t.amount)]) {
            let guard = bank.lock(account).await?;
            writes.push(bank.prepare(account, amount, guard.fence()).await?);
            guards.push(guard);
        }
        bank.store.commit(&writes).await
    });
    fails(Model::strict(), WAIT_CYCLE, scenario);
}

#[test]
fn ignoring_a_lock_error_loses_a_transfer() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let _guard = RwLock::new(&bank.locks, "accounts").write_owned().await;
        settle(bank, t, UNFENCED, UNFENCED).await
    });
    fails(Model::lenient().failed_requests(), WRONG_BALANCE, scenario);
}

#[test]
fn ignoring_a_rejected_commit_loses_a_transfer() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        let _ = settle(bank, t, from.fence(), to.fence()).await;
        Ok(())
    });
    fails(Model::strict(), WRONG_BALANCE, scenario);
}

#[test]
fn cancellation_between_two_commits_destroys_money() {
    fails(
        Model::lenient().cancellation(),
        WRONG_BALANCE,
        opposite_transfers(transfer_in_two_commits),
    );
}

#[test]
fn checking_the_guards_does_not_replace_fencing() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        let debit = bank.prepare(t.from, -t.amount, UNFENCED).await?;
        let credit = bank.prepare(t.to, t.amount, UNFENCED).await?;
        if !from.is_valid() || !to.is_valid() {
            return Err("a lock was lost".into());
        }
        bank.store.commit(&[debit, credit]).await
    });
    fails(Model::strict(), WRONG_BALANCE, scenario);
}

#[test]
fn a_stop_signal_interrupts_a_payment_in_several_commits() {
    async fn lead(bank: &Bank) -> Result {
        let leader = RwLock::new(&bank.locks, PAID_UNTIL).write_owned().await?;
        loop {
            let (ann, ben) = bank.lock_both("ann", "ben").await?;
            let today = bank.store.today().await?;
            let days = today - bank.store.load(PAID_UNTIL, leader.fence()).await?;
            for (account, token) in ACCOUNTS.into_iter().zip([ann.fence(), ben.fence()]) {
                let payment = bank.prepare(account, days * DAILY_INTEREST, token).await?;
                bank.store.commit(&[payment]).await?;
            }
            let paid = Write {
                key: PAID_UNTIL,
                value: today,
                token: leader.fence(),
            };
            bank.store.commit(&[paid]).await?;
            drop((ann, ben));
            sleep(CHECK_INTERVAL).await;
        }
    }
    let scenario = two_leaders_and_a_stopper(async |bank, stop| {
        tokio::select! {
            () = closed(stop) => Ok(()),
            result = lead(bank) => result,
        }
    });
    fails(Model::lenient(), WRONG_BALANCE, scenario);
}

#[test]
fn a_deposed_leader_without_a_term_pays_interest_twice() {
    let scenario = two_leaders_and_a_stopper(async |bank, stop| {
        let leader = RwLock::new(&bank.locks, PAID_UNTIL).write_owned().await?;
        let mut stop = std::pin::pin!(closed(stop));
        loop {
            bank.pay_interest(UNFENCED).await?;
            tokio::select! {
                biased;
                () = &mut stop => return Ok(()),
                reason = leader.lost() => return Err(reason.into()),
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    });
    fails(Model::strict(), WRONG_BALANCE, scenario);
}

#[test]
fn a_busy_leader_misses_notify_waiters() {
    fails(
        Model::lenient(),
        "east is still running",
        leader_stopped_by(Notify::notify_waiters),
    );
}

#[test]
fn a_tokio_mutex_inside_a_lock_deadlocks() {
    let scenario = transfer_and_statement(async |bank, t, journal| {
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        settle(bank, t, from.fence(), to.fence()).await?;
        journal.lock().await.push(t);
        Ok(())
    });
    fails(Model::strict(), DEADLOCK, scenario);
}

#[test]
fn sending_to_a_full_channel_under_a_lock_deadlocks() {
    let scenario = transfer_with_alerts(async |bank, t, alerts| {
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        settle(bank, t, from.fence(), to.fence()).await?;
        alerts.send(t.from).await?;
        Ok(alerts.send(t.to).await?)
    });
    fails(Model::strict(), DEADLOCK, scenario);
}

#[test]
fn a_cache_that_stores_the_token_before_the_balance_is_stale() {
    let scenario = reads_during_a_transfer(async |bank, account| {
        let reader = RwLock::new(&bank.locks, account).read_owned().await?;
        let token = reader.fence();
        if let Some(cached) = bank.cache().get_mut(account)
            && std::mem::replace(&mut cached.token, token) == token
        {
            return Ok(cached.balance);
        }
        let balance = bank.store.load(account, token).await?;
        bank.cache().insert(account, Cached { balance, token });
        Ok(balance)
    });
    fails(Model::lenient(), STALE_BALANCE, scenario);
}

#[test]
fn a_cache_that_does_not_raise_the_mark_misses_a_late_write() {
    let scenario = reads_during_a_transfer(async |bank, account| {
        let reader = RwLock::new(&bank.locks, account).read_owned().await?;
        let token = reader.fence();
        if let Some(cached) = bank.cache().get(account)
            && cached.token == token
        {
            return Ok(cached.balance);
        }
        let balance = bank.store.load(account, UNFENCED).await?;
        bank.cache().insert(account, Cached { balance, token });
        Ok(balance)
    });
    fails(Model::strict(), STALE_BALANCE, scenario);
}

#[test]
fn releasing_a_read_lock_instead_of_upgrading_overdraws() {
    let scenario = competing_transfers(async |bank: &Bank, t: Transfer| {
        if bank.balance(t.from).await? < t.amount {
            return Err("insufficient funds".into());
        }
        let (from, to) = bank.lock_both(t.from, t.to).await?;
        let mut debit = bank.prepare(t.from, 0, from.fence()).await?;
        debit.value -= t.amount;
        let credit = bank.prepare(t.to, t.amount, to.fence()).await?;
        bank.store.commit(&[debit, credit]).await
    });
    fails(Model::strict(), OVERDRAWN, scenario);
}

#[test]
fn acquiring_semaphore_units_one_by_one_deadlocks() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let connections = connections(bank);
        let _for_debit = connections.acquire(1).await?;
        let _for_credit = connections.acquire(1).await?;
        bank.transfer(t).await
    });
    fails(Model::strict(), DEADLOCK, scenario);
}

#[test]
fn retrying_after_a_timeout_repeats_a_transfer() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        match timeout(LOCK_TIMEOUT, bank.transfer(t)).await {
            Ok(result) => result,
            Err(_elapsed) => bank.transfer(t).await,
        }
    });
    fails(Model::strict(), WRONG_BALANCE, scenario);
}

#[test]
fn one_of_eight_transfers_releases_its_locks_early() {
    let scenario = eight_transfers(async |bank: &Bank, t: Transfer| {
        let guards = bank.lock_both(t.from, t.to).await?;
        let debit = bank.prepare(t.from, -t.amount, UNFENCED).await?;
        let credit = bank.prepare(t.to, t.amount, UNFENCED).await?;
        if t.amount == 5 {
            drop(guards);
        }
        bank.store.commit(&[debit, credit]).await
    });
    fails(Model::lenient(), WRONG_BALANCE, scenario);
}

#[test]
fn a_fallback_in_two_commits_breaks_after_two_faults() {
    let scenario =
        opposite_transfers(
            async |bank: &Bank, t: Transfer| match bank.transfer(t).await {
                Err(error) if error.to_string().contains("stale") => {
                    transfer_in_two_commits(bank, t).await
                }
                result => result,
            },
        );
    fails(Model::strict().faults(2), WRONG_BALANCE, scenario);
}

#[test]
fn a_retry_loop_falls_through_after_three_faults() {
    let scenario = opposite_transfers(async |bank: &Bank, t: Transfer| {
        let lock = RwLock::new(&bank.locks, "accounts");
        let mut guard = None;
        for _ in 0..3 {
            if guard.is_none() {
                guard = lock.write().await.ok();
            }
        }
        settle(bank, t, UNFENCED, UNFENCED).await
    });
    fails(
        Model::lenient().failed_requests().faults(3),
        WRONG_BALANCE,
        scenario,
    );
}
