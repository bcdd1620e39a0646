//! Traits for a lock under test: [`ModelLock`], plus one trait for each optional feature.
//!
//! [`Local`](crate::local::Local) and [`Pair`](crate::pair::Pair) provide all of these traits for a
//! [`Subject`](crate::subject::Subject). Implement them yourself to test the logic in your own
//! handle type.

use core::fmt;
use core::future::Future;

use crate::check::Bound;

/// A lock that the [scenarios](crate::scenarios) can test. Clones refer to the same lock.
pub trait ModelLock: Clone + Send + Sync + 'static {
    /// A mode in which the lock can be acquired.
    type Mode: Copy + fmt::Debug + PartialEq + Send + Sync + 'static;
    /// A guard that releases the lock when dropped, on any thread.
    type Guard: Send + 'static;

    /// The modes to test. Use two or three, because every pair is tested.
    const MODES: &'static [Self::Mode];

    /// Creates a lock that shares no state with other locks.
    fn new() -> Self;

    /// Acquires the lock, waiting as long as necessary.
    fn acquire(&self, mode: Self::Mode) -> impl Future<Output = Self::Guard> + Send + 'static;

    /// Acquires the lock if it is available. Must not wait for a holder.
    fn try_acquire(
        &self,
        mode: Self::Mode,
    ) -> impl Future<Output = Option<Self::Guard>> + Send + 'static;

    /// Returns `true` if modes `a` and `b` conflict.
    fn conflict(a: Self::Mode, b: Self::Mode) -> bool;

    /// Returns `true` if all of these modes can be held simultaneously. The default implementation
    /// checks that no two modes conflict. Override it for locks with a capacity, such as
    /// semaphores.
    fn fit(together: &[Self::Mode]) -> bool {
        let conflicts = |(index, &a): (usize, &Self::Mode)| {
            let mut others = together[index + 1..].iter();
            others.any(|&b| Self::conflict(a, b))
        };
        !together.iter().enumerate().any(conflicts)
    }

    /// Asserts that the lock has no holders or waiters and is fully available again.
    ///
    /// # Panics
    ///
    /// Panics if the lock is not idle.
    fn assert_idle(&self);
}

/// A lock whose holders can change modes without releasing it.
pub trait Converts: ModelLock {
    /// The bound of the conversion models.
    #[doc(hidden)]
    const CONVERSION_BOUND: Bound = Bound::Full;

    /// Converts the hold to mode `to`. Returns `false` if the conversion would deadlock with
    /// another holder's conversion. In that case, the guard keeps its previous mode. The same holds
    /// if the future of a [reversible](Self::is_reversible) conversion is dropped.
    fn convert(guard: &mut Self::Guard, to: Self::Mode) -> impl Future<Output = bool> + Send;

    /// Returns `true` if the lock supports converting from `from` to `to`. By default, any two
    /// distinct modes are convertible.
    fn has_conversion(from: Self::Mode, to: Self::Mode) -> bool {
        from != to
    }

    /// Returns `true` if dropping the future undoes a conversion that was already granted. By
    /// default, it does unless `to` admits a holder that `from` excludes.
    fn is_reversible(from: Self::Mode, to: Self::Mode) -> bool {
        let mut others = Self::MODES.iter();
        others.all(|&other| Self::fit(&[from, other]) || !Self::fit(&[to, other]))
    }
}

/// A lock whose node can be shut down.
pub trait ShutsDown: ModelLock {
    /// Shuts down the node. Holds on the node are lost, and pending requests fail.
    fn shut_down(&self);

    /// Acquires the lock, or returns `None` if the node has shut down.
    fn acquire_if_up(
        &self,
        mode: Self::Mode,
    ) -> impl Future<Output = Option<Self::Guard>> + Send + 'static;

    /// Returns `true` if the guard is still valid.
    fn is_valid(guard: &Self::Guard) -> bool;

    /// Asserts that the lock has no holders or waiters.
    ///
    /// # Panics
    ///
    /// Panics if the lock has a holder or a waiter.
    fn assert_unused(&self);
}

/// A lock shared by two nodes: a root, which lends credit, and a debtor, which borrows it. Clones
/// refer to the same pair.
///
/// Messages are delivered only when the model asks for delivery, so the model controls which
/// messages are in flight while threads race. Only one thread may deliver messages at a time,
/// because a real session is driven by a single task.
pub trait ModelPair: Clone + Send + Sync + 'static {
    /// The lock type on both nodes.
    type Lock: ModelLock;

    /// Creates two connected nodes, with all credit at the root.
    fn new() -> Self;

    /// Returns the lock on the lending node.
    fn root(&self) -> &Self::Lock;

    /// Returns the lock on the borrowing node.
    fn debtor(&self) -> &Self::Lock;

    /// Acquires the lock from the debtor's cache, or returns `None` if that requires a message or
    /// waiting.
    fn take_cached(&self, mode: Mode<Self>) -> Option<Guard<Self>>;

    /// Makes the debtor return its unused credit.
    fn return_spare(&self);

    /// Delivers the debtor's queued messages to the root and returns their number.
    fn carry_up(&self) -> usize;

    /// Delivers the root's queued messages to the debtor and returns their number.
    fn carry_down(&self) -> usize;

    /// Delivers messages in both directions until both queues are empty.
    ///
    /// # Panics
    ///
    /// Panics if the nodes never stop sending messages.
    fn settle(&self) {
        settle(|| self.carry_up() + self.carry_down());
    }

    /// Asserts that neither node has holders or waiters, and that the lent credit equals the
    /// borrowed credit.
    ///
    /// # Panics
    ///
    /// Panics if either condition is violated.
    fn assert_idle(&self);
}

/// Calls `carry` until it delivers no more messages.
pub(crate) fn settle(carry: impl Fn() -> usize) {
    let is_quiet = (0..MESSAGES_MAX).any(|_| carry() == 0);
    assert!(is_quiet, "the nodes never stop exchanging messages");
}

/// An upper bound on the number of messages in any model. Exceeding it indicates an endless
/// exchange.
pub(crate) const MESSAGES_MAX: usize = 64;

/// The mode type of a pair's lock.
pub type Mode<P> = <<P as ModelPair>::Lock as ModelLock>::Mode;

/// The guard type of a pair's lock.
pub type Guard<P> = <<P as ModelPair>::Lock as ModelLock>::Guard;
