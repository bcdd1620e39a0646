//! Credit accounting for a test cluster, and checks of the accounting invariants.

use core::fmt;
use std::iter;

use super::{Cluster, Mail};
use crate::credit::Credit;
use crate::id::PeerId;
use crate::owner::Owner;
use crate::resource::{Lending, ResourceType};

/// A breakdown of one owner's credit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the ledgers account for every place where credit can be"
)]
pub struct Ledgers<C> {
    /// The credit borrowed from the owner's creditor. At the root, this is the capital.
    pub borrowed: C,
    /// The unused credit.
    pub cached: C,
    /// The credit held by local requests.
    pub held: C,
    /// The credit lent to debtors.
    pub lent: C,
}

impl<T: ResourceType> Cluster<T> {
    /// Returns a breakdown of the credit at `node`.
    #[must_use]
    pub fn ledgers(&self, node: usize) -> Ledgers<T::Credit> {
        let owner = &self.owners[node];
        Ledgers {
            borrowed: owner.borrowed().clone(),
            cached: owner.cached().clone(),
            held: total(owner.holds().map(|(_, hold)| &hold.credit)),
            lent: owner.lent().clone(),
        }
    }

    pub(super) fn check(&self) {
        self.owners.iter().for_each(Owner::check);
        let here = self.owners.iter().map(Owner::cached);
        let in_flight = self
            .in_flight
            .iter()
            .filter_map(|mail| mail.message.credit());
        let all = total(here.chain(self.holds_of_all()).chain(in_flight));
        // Addition fails if two amounts of credit overlap, so computing the sum also checks that no
        // unit is in two places.
        let is_whole = match T::LENDING {
            Lending::Loaned => all == self.capital,
            Lending::Consumable => self.capital.covers(&all),
        };
        assert!(
            is_whole,
            "each unit must be in exactly one place, but the total is {all:?}"
        );
        if T::LENDING == Lending::Loaned {
            (1..self.owners.len()).for_each(|debtor| self.check_link(debtor));
        }
        let holds: Vec<_> = self.holds_of_all().collect();
        for (index, one) in holds.iter().enumerate() {
            for other in &holds[..index] {
                let conflict = one.conflicts(other, &self.capital);
                assert!(!conflict, "{one:?} and {other:?} are held concurrently");
            }
        }
    }

    fn check_link(&self, debtor: usize) {
        let creditor = self.tree.creditor(debtor);
        let loan = self.owners[creditor].loan(PeerId(debtor as u64));
        let loan = loan.cloned().unwrap_or_else(T::Credit::empty);
        let on_link = |mail: &&Mail<T>| {
            (mail.from, mail.to) == (debtor, creditor) || (mail.from, mail.to) == (creditor, debtor)
        };
        let in_flight = self.in_flight.iter().filter(on_link);
        let in_flight = in_flight.filter_map(|mail| mail.message.credit());
        let borrowed = total(iter::once(self.owners[debtor].borrowed()).chain(in_flight));
        assert_eq!(
            loan,
            borrowed,
            "the loan of {} is accounted for",
            self.tree.name(debtor)
        );
    }

    fn holds_of_all(&self) -> impl Iterator<Item = &T::Credit> {
        let holds = self.owners.iter().flat_map(Owner::holds);
        holds.map(|(_, hold)| &hold.credit)
    }
}

/// Formats each node's ledger and each message in flight on its own line.
impl<T: ResourceType> fmt::Display for Cluster<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for node in 0..self.owners.len() {
            let Ledgers {
                borrowed,
                cached,
                held,
                lent,
            } = self.ledgers(node);
            let name = self.tree.name(node);
            let waiting = self.owners[node].waiting().len();
            writeln!(
                f,
                "{name}: borrowed {borrowed:?}, cached {cached:?}, held {held:?}, lent \
                 {lent:?}; {waiting} waiting",
            )?;
        }
        for Mail { from, to, message } in &self.in_flight {
            let (from, to) = (self.tree.name(*from), self.tree.name(*to));
            writeln!(f, "{from} -> {to}: {message:?}")?;
        }
        Ok(())
    }
}

fn total<'a, C: Credit>(parts: impl Iterator<Item = &'a C>) -> C {
    parts.fold(C::empty(), |sum, part| {
        sum.join(part)
            .expect("parts of the same capital can be joined")
    })
}
