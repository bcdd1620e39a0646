//! Runs banks on the nodes of a model, and audits the ledger after each execution.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use rm_loom::app::{Model, Node, Shared, World};

use super::ledger::{Ledger, OPENING_BALANCE};
use super::service::{self, ACCOUNTS, DAILY_INTEREST, Key, PAID_UNTIL, Result, Store};
use super::service::{Transfer, Write};
use crate::models::tickers::Verdict as _;

pub(crate) type Bank = service::Bank<Shared<Ledger>>;

pub(crate) const WRONG_BALANCE: &str = "the balances do not match the transfers and the interest";
pub(crate) const OVERDRAWN: &str = "an account is overdrawn";

impl Store for Shared<Ledger> {
    #[track_caller]
    fn today(&self) -> impl Future<Output = Result<i64>> + Send {
        self.read_async(|ledger| Ok(ledger.today))
    }

    #[track_caller]
    fn load(&self, key: Key, token: u64) -> impl Future<Output = Result<i64>> + Send {
        self.update_async(move |ledger| Ok(ledger.load(key, token)))
    }

    #[track_caller]
    fn commit(&self, writes: &[Write]) -> impl Future<Output = Result> + Send {
        self.update_async(move |ledger| ledger.commit(writes))
    }
}

/// Asserts that the model fails with a message that contains `expected`.
#[track_caller]
pub(crate) fn fails(model: Model, expected: &str, scenario: impl Fn(&Cluster<'_>) + 'static) {
    let model = model.time_limit(Duration::from_secs(120));
    match model.verdict(move |world| set_up(world, &scenario)) {
        Ok(report) => panic!("the model missed the bug: {report}"),
        Err(failure) => assert!(
            failure.message.contains(expected),
            "wrong failure: {failure}"
        ),
    }
}

/// Asserts that the model passes.
#[track_caller]
pub(crate) fn passes(mut model: Model, scenario: impl Fn(&Cluster<'_>) + 'static) {
    if std::env::var_os("RM_FULL_SEARCH").is_none() {
        model = model.time_limit(Duration::from_millis(300));
    }
    model.check(move |world| set_up(world, &scenario));
}

fn set_up(world: &World, scenario: impl Fn(&Cluster<'_>)) {
    let cluster = Cluster {
        world,
        ledger: world.shared("ledger", Ledger::new()),
        log: Log::default(),
    };
    scenario(&cluster);
    let Cluster { ledger, log, .. } = cluster;
    world.finally(move || audit(&ledger.get(), &log.borrow()));
}

/// Every requested transfer, and whether it reported success.
type Log = Rc<RefCell<Vec<(Transfer, bool)>>>;

/// Checks the balances. A transfer that failed or was canceled may have been applied once.
fn audit(ledger: &Ledger, log: &[(Transfer, bool)]) {
    let [ann, ben] = ACCOUNTS.map(|account| ledger.value(account));
    let without_transfers = OPENING_BALANCE + ledger.value(PAID_UNTIL) * DAILY_INTEREST;
    assert!(ann >= 0 && ben >= 0, "{OVERDRAWN}");
    assert!(ann + ben == 2 * without_transfers, "{WRONG_BALANCE}");

    let mut possible = vec![without_transfers];
    for &(Transfer { to, amount, .. }, succeeded) in log {
        let change = if to == "ann" { amount } else { -amount };
        let applied: Vec<_> = possible.iter().map(|balance| balance + change).collect();
        if succeeded {
            possible.clear();
        }
        possible.extend(applied);
    }
    assert!(possible.contains(&ann), "{WRONG_BALANCE}");
}

/// The processes of one execution, which share a ledger.
pub(crate) struct Cluster<'a> {
    pub(crate) world: &'a World,
    ledger: Shared<Ledger>,
    log: Log,
}

impl Cluster<'_> {
    pub(crate) fn process(&self, name: &str) -> Process {
        let node = self.world.node(name);
        let bank = Rc::new(Bank::new(node.domain(), self.ledger.clone()));
        Process {
            node,
            bank,
            log: Rc::clone(&self.log),
        }
    }
}

/// A node with its own bank.
pub(crate) struct Process {
    pub(crate) node: Node,
    bank: Rc<Bank>,
    log: Log,
}

impl Process {
    /// Adds a task that must end.
    pub(crate) fn spawn(&self, task: impl AsyncFnOnce(&Bank) -> Result + 'static) {
        let bank = Rc::clone(&self.bank);
        self.node
            .spawn(async move |_| task(&bank).await.map_err(|error| error as _));
    }

    /// Adds a task that need not end, and that is never canceled.
    pub(crate) fn spawn_background(&self, task: impl AsyncFnOnce(&Bank) -> Result + 'static) {
        let bank = Rc::clone(&self.bank);
        self.node
            .spawn_background(async move |_| task(&bank).await.map_err(|error| error as _));
    }

    /// Adds a task that passes `transfer` to `handler`, and records the result for the audit.
    pub(crate) fn request(
        &self,
        transfer: Transfer,
        handler: impl AsyncFnOnce(&Bank, Transfer) -> Result + 'static,
    ) {
        let log = Rc::clone(&self.log);
        let index = log.borrow().len();
        log.borrow_mut().push((transfer, false));
        self.spawn(async move |bank| {
            handler(bank, transfer).await?;
            log.borrow_mut()[index].1 = true;
            Ok(())
        });
    }
}

/// Applies a transfer with the tokens of its source and its target.
pub(crate) async fn settle(bank: &Bank, transfer: Transfer, from: u64, to: u64) -> Result {
    let debit = bank.prepare(transfer.from, -transfer.amount, from).await?;
    let credit = bank.prepare(transfer.to, transfer.amount, to).await?;
    bank.store.commit(&[debit, credit]).await
}
