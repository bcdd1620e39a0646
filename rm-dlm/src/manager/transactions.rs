//! The transactions of a host, by the numbers that its programs give them.
//!
//! A number stands for the same transaction in all programs of the host. It is remembered when its locks are gone, so that a
//! victim of a deadlock that tries again is as old as it was.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use rm_core::runtime::{Domain, Transaction};
use rm_process::Unpoisoned as _;

/// So many numbers are remembered: of more, the one that came first is forgotten, and means another transaction from then on.
const NUMBERS_MAX: usize = 1 << 16;

/// The transactions that programs have named.
#[derive(Debug, Default)]
pub(super) struct Transactions(Mutex<TransactionsByXid>);

#[derive(Debug, Default)]
struct TransactionsByXid {
    all: BTreeMap<u64, Transaction>,
    /// In the order in which they came.
    numbers: VecDeque<u64>,
}

impl Transactions {
    /// The transaction of that number; `None` for 0, which is none.
    pub(super) fn of(&self, domain: &Domain, number: u64) -> Option<Transaction> {
        if number == 0 {
            return None;
        }
        let mut named = self.0.lock().unpoisoned();
        if let Some(known) = named.all.get(&number) {
            return Some(known.clone());
        }
        let forgotten = (named.numbers.len() == NUMBERS_MAX)
            .then(|| named.numbers.pop_front())
            .flatten();
        let forgotten = forgotten.and_then(|number| named.all.remove(&number));
        let new = domain.transaction().label(format!("transaction {number}"));
        named.numbers.push_back(number);
        named.all.insert(number, new.clone());
        drop(named);
        drop(forgotten);
        Some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc::domain;

    #[test]
    fn a_number_means_one_transaction_and_0_means_none() {
        let (domain, transactions) = (domain(), Transactions::default());
        let first = transactions.of(&domain, 7);
        assert!(first.is_some() && first == transactions.of(&domain, 7));
        assert_ne!(first, transactions.of(&domain, 8));
        assert_eq!(transactions.of(&domain, 0), None);
    }
}
