//! Transactions of locks: what can be in a deadlock, and be found there.
//!
//! A request names its transaction, and its hold keeps that. The transaction's [state](super::transaction_state) is what looks ask
//! for.

use core::fmt;
use core::time::Duration;
use std::sync::Arc;

use rm_process::ProcessBound;

use super::DomainContext;
use super::transaction_state::TransactionState;
use crate::id::{Class, Order};

/// A transaction of locks: a set of requests and guards of one program that are given back together.
///
/// Requests name it, of whatever type. Where its requests and those of other transactions wait for each other in a circle, over
/// any resources, types and nodes, that is found within seconds, and the youngest of them is denied
/// ([`AcquireError::WouldDeadlock`](crate::runtime::AcquireError::WouldDeadlock)): one request, and no other. Whoever names no
/// transaction is never denied for that.
///
/// **It promises one thing:** while a request of it waits, it gives nothing back. Then let go of everything after a denial, and
/// begin again with [`retry`](Self::retry).
///
/// Cheap to clone. It ends with its last request, guard and clone.
#[derive(Clone)]
pub struct Transaction(Arc<ProcessBound<LabelledTransaction>>);

/// A transaction and the label that this handle gives it.
struct LabelledTransaction {
    label: Box<str>,
    context: Arc<DomainContext>,
    state: Arc<TransactionState>,
}

impl Transaction {
    pub(in crate::runtime) fn new(context: &Arc<DomainContext>) -> Self {
        let born = context.next_order(Class::New, Duration::ZERO);
        Self::born(context, born, "")
    }

    fn born(context: &Arc<DomainContext>, born: Order, label: &str) -> Self {
        let (timers, looks) = (&context.timers, &context.looks);
        Self::bind(LabelledTransaction {
            label: label.into(),
            context: Arc::clone(context),
            state: TransactionState::new(born, timers, looks),
        })
    }

    fn bind(transaction: LabelledTransaction) -> Self {
        let owner = transaction.context.process;
        Self(Arc::new(ProcessBound::owned_by(owner, transaction)))
    }

    /// Gives the transaction a label for people: that of each request which has none of its own.
    #[must_use]
    pub fn label(self, label: impl Into<String>) -> Self {
        Self::bind(LabelledTransaction {
            label: label.into().into(),
            context: Arc::clone(&self.0.context),
            state: Arc::clone(&self.0.state),
        })
    }

    /// The next attempt of one that was denied: another transaction, with its label, and as old as this one. So it is the
    /// youngest less and less often, and is not denied for ever.
    ///
    /// Drop the guards of this one first: else the next attempt waits for them.
    #[must_use]
    pub fn retry(&self) -> Self {
        let LabelledTransaction { label, context, .. } = &**self.0;
        let next = context.next_order(Class::New, Duration::ZERO);
        let stamp = self.state().born.stamp;
        Self::born(context, Order { stamp, ..next }, label)
    }

    /// Returns `true` if the transaction belongs to a process that this one was forked from.
    pub(in crate::runtime) fn is_inherited(&self) -> bool {
        self.0.context.is_inherited()
    }

    pub(in crate::runtime) fn name(&self) -> &str {
        &self.0.label
    }

    pub(in crate::runtime) fn state(&self) -> &Arc<TransactionState> {
        &self.0.state
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction")
            .field("label", &self.name())
            .field("born", &self.state().born)
            .finish_non_exhaustive()
    }
}

/// Two handles are equal where they are of one transaction.
impl PartialEq for Transaction {
    fn eq(&self, other: &Self) -> bool {
        self.state().born == other.state().born
    }
}

impl Eq for Transaction {}
