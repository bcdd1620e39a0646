//! Lock transactions, which group requests and guards for deadlock detection.
//!
//! Each request refers to its lock transaction, and the resulting hold inherits that reference.
//! Deadlock probes query the transaction's [state](super::transaction_state).

use core::fmt;
use core::time::Duration;
use std::sync::Arc;

use rm_process::ProcessBound;

use super::DomainContext;
use super::transaction_state::TransactionState;
use crate::id::{Class, Order};

/// A lock transaction: a set of requests and guards in one program that are released together.
///
/// Requests for any resource type can join a transaction. If transactions wait for each other in a
/// cycle, the deadlock is detected promptly, even if it spans resources, types and nodes.
/// Exactly one request, that of the youngest transaction, then fails with
/// [`AcquireError::WouldDeadlock`](crate::runtime::AcquireError::WouldDeadlock). A request outside
/// a transaction never fails with this error, unless it is a conversion. If conversions of one lock
/// form a longer cycle, any transaction but the oldest may fail. A request that conflicts with its
/// own transaction fails with
/// [`AcquireError::SelfDeadlock`](crate::runtime::AcquireError::SelfDeadlock).
///
/// **A transaction must not release anything while one of its requests is waiting.** After a
/// request fails because of a deadlock, release all of the transaction's guards and start again
/// with [`retry`](Self::retry).
///
/// Clones are cheap. The transaction ends when its last request, guard and clone have been dropped.
///
/// # Examples
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// use rm_net::framework::resource::ResourceType;
/// use rm_net::framework::runtime::{Acquire, AcquireError, Ask, Domain, Handle};
///
/// async fn with_both<T: ResourceType>(
///     domain: &Domain,
///     [a, b]: [&Handle<T>; 2],
///     level: T::Level,
/// ) -> Result<(), AcquireError> {
///     let mut transaction = domain.lock_transaction();
///     loop {
///         let attempt = async {
///             let ask = Ask::new(level.clone());
///             let first = Acquire::new(&**a, ask.clone()).transaction(&transaction).await?;
///             let second = Acquire::new(&**b, ask).transaction(&transaction).await?;
///             println!("fencing tokens: {} and {}", first.fence(), second.fence());
///             Ok::<(), AcquireError>(())
///         };
///         // Both holds have been dropped by the time the attempt returns.
///         let result = attempt.await;
///         match result {
///             Err(AcquireError::WouldDeadlock { .. }) => transaction = transaction.retry(),
///             other => return other,
///         }
///     }
/// }
/// ```
#[derive(Clone)]
pub struct LockTransaction(Arc<ProcessBound<LabeledTransaction>>);

/// A transaction, together with the label that was set on this handle.
struct LabeledTransaction {
    label: Box<str>,
    context: Arc<DomainContext>,
    state: Arc<TransactionState>,
}

impl LockTransaction {
    pub(in crate::runtime) fn new(context: &Arc<DomainContext>) -> Self {
        let born = context.next_order(Class::New, Duration::ZERO);
        Self::with_age(context, born, "")
    }

    /// Creates a transaction whose ID and age are `born`.
    fn with_age(context: &Arc<DomainContext>, born: Order, label: &str) -> Self {
        Self::bind(LabeledTransaction {
            label: label.into(),
            context: Arc::clone(context),
            state: TransactionState::new(born, &context.timers, &context.probes),
        })
    }

    /// Creates a handle that is bound to the process that created the domain.
    fn bind(transaction: LabeledTransaction) -> Self {
        let process = transaction.context.process;
        Self(Arc::new(ProcessBound::owned_by(process, transaction)))
    }

    /// Sets a human-readable label, which is used for every request that has no label of its own.
    #[must_use]
    pub fn label(self, label: impl Into<String>) -> Self {
        Self::bind(LabeledTransaction {
            label: label.into().into(),
            context: Arc::clone(&self.0.context),
            state: Arc::clone(&self.0.state),
        })
    }

    /// Creates the transaction for the next attempt after a deadlock.
    ///
    /// The new transaction has the same label and age as this one, but counts as older than every
    /// first attempt. With each retry it is less likely to be the youngest in a cycle, so it cannot
    /// starve. Between its first lock and its first release, its requests also go ahead of those
    /// that were made after its first attempt began.
    ///
    /// Drop this transaction's guards first. Otherwise the next attempt will wait for them.
    #[must_use]
    pub fn retry(&self) -> Self {
        let LabeledTransaction { label, context, .. } = &**self.0;

        // This class sorts ahead of all first attempts.
        let next = context.next_order(Class::Convert, Duration::ZERO);
        let stamp = self.state().born.stamp;
        Self::with_age(context, Order { stamp, ..next }, label)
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

impl fmt::Debug for LockTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockTransaction")
            .field("label", &self.name())
            .field("born", &self.state().born)
            .finish_non_exhaustive()
    }
}

/// Two handles are equal if they refer to the same transaction.
impl PartialEq for LockTransaction {
    fn eq(&self, other: &Self) -> bool {
        self.state().born == other.state().born
    }
}

impl Eq for LockTransaction {}
