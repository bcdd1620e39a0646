//! A root and a debtor connected by message queues.
//!
//! Messages are delivered only when the model asks for delivery, so the model controls which
//! messages are in flight while threads race. Only one thread may deliver messages at a time,
//! because a real session is driven by a single task and preserves message order.

use core::task::Poll;
use core::time::Duration;
use std::sync::Arc;

use rm_core::credit::Credit as _;
use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::id::PeerId;
use rm_core::message::Message;
use rm_core::resource::{Lending, ResourceType as _};
use rm_core::runtime::LeaseDeadline;
use rm_core::time::Time;

use crate::by_hand::ByHand;
use crate::local::Local;
use crate::lock::{MESSAGES_MAX, ModelPair, settle};
use crate::node::{AcquireOf, HeldOf, Node};
use crate::subject::Subject;

/// The peer ID by which the debtor knows the root.
pub const ROOT: PeerId = PeerId(1);
/// The peer ID by which the root knows the debtor.
pub const DEBTOR: PeerId = PeerId(2);
/// The time at which the debtor's lease expires unless it is extended.
pub const LEASE_END: Time = Time::from_nanos(1_000);

/// A root and a debtor with a session between them. Clones refer to the same nodes.
#[derive(Clone, Debug)]
pub struct Pair<S: Subject> {
    /// The creditor.
    pub root: Node<S>,
    /// The borrowing node.
    pub debtor: Node<S>,
    /// The debtor's view of its lease.
    pub trust: Arc<LeaseDeadline>,
}

impl<S: Subject> Default for Pair<S> {
    fn default() -> Self {
        let pair = Self::apart();
        pair.join();
        pair
    }
}

impl<S: Subject> Pair<S> {
    /// Creates a root and a debtor without a session.
    #[must_use]
    pub fn apart() -> Self {
        Self {
            root: Node::root(),
            debtor: Node::debtor(),
            trust: Arc::new(LeaseDeadline::until(LEASE_END)),
        }
    }

    /// Notifies the debtor that the session is established.
    pub fn join(&self) {
        let lease = Arc::clone(&self.trust);
        Driver::of(self.debtor.domain()).on_creditor_up(ROOT, lease);
    }

    /// Creates a request for the resource on the debtor.
    #[must_use]
    pub fn debtor_asks(&self, mode: S::Mode) -> ByHand<AcquireOf<S>> {
        self.debtor.ask(mode)
    }

    /// Acquires the resource on the debtor, delivering messages as needed.
    ///
    /// # Panics
    ///
    /// Panics if the resource is unavailable.
    pub fn debtor_holds(&self, mode: S::Mode) -> HeldOf<S> {
        let mut asking = self.debtor_asks(mode);
        let outcome = match asking.poll() {
            Poll::Ready(cached) => cached,
            Poll::Pending => {
                self.settle();
                asking.expect_woken()
            }
        };
        outcome.expect("there should be no other holder")
    }

    /// Acquires the resource on the root, alongside any existing holders.
    ///
    /// # Panics
    ///
    /// Panics if the request is not granted immediately.
    pub fn root_holds(&self, mode: S::Mode) -> HeldOf<S> {
        let asking = self.root.ask(mode);
        asking
            .expect_ready()
            .expect("there should be enough credit for both holders")
    }

    /// Delivers the debtor's queued messages to the root and returns their number.
    ///
    /// # Panics
    ///
    /// Panics if the root detects a protocol violation by the debtor.
    pub fn carry_up(&self) -> usize {
        carry(&self.debtor, ROOT, &self.root, DEBTOR)
    }

    /// Delivers the root's queued messages to the debtor and returns their number.
    ///
    /// # Panics
    ///
    /// Panics if the debtor detects a protocol violation by the root.
    pub fn carry_down(&self) -> usize {
        carry(&self.root, DEBTOR, &self.debtor, ROOT)
    }

    /// Delivers messages in both directions until both queues are empty.
    ///
    /// # Panics
    ///
    /// Panics if the nodes never stop sending messages.
    pub fn settle(&self) {
        settle(|| self.carry_up() + self.carry_down());
    }

    /// Notifies the debtor that the session has ended. The root still waits for the lease to
    /// expire.
    pub fn creditor_down(&self) {
        let domain = self.debtor.domain();
        Driver::of(domain).on_creditor_down(ROOT, LostReason::SessionEnded);
    }

    /// Asserts that neither node has holders or waiters, and that the lent credit equals the
    /// borrowed credit. Consumable credit is not a loan, and must instead be on only one node.
    ///
    /// # Panics
    ///
    /// Panics if either condition is violated.
    pub fn assert_idle(&self) {
        for node in [&self.root, &self.debtor] {
            let totals = node.domain().totals();
            assert_eq!((totals.holds, totals.waiting), (0, 0), "{node:?}");
        }
        let lent = self.root.with_owner(|owner| owner.lent().clone());
        let borrowed = self.debtor.with_owner(|owner| owner.borrowed().clone());
        match S::Type::LENDING {
            Lending::Loaned => {
                assert_eq!(lent, borrowed, "lent credit should equal borrowed credit")
            }
            Lending::Consumable => {
                let common = self.root.with_owner(|owner| owner.cached().meet(&borrowed));
                assert!(common.is_empty(), "both nodes have {common:?}");
            }
        }
    }
}

/// A pair that keeps a handle to the resource on both nodes, so that the resource is never
/// compacted or evicted. The two-node [scenarios](crate::scenarios) require this. Clones refer to
/// the same nodes.
#[derive(Clone, Debug)]
pub struct Joined<S: Subject> {
    pair: Pair<S>,
    root: Local<S>,
    debtor: Local<S>,
}

impl<S: Subject> ModelPair for Joined<S> {
    type Lock = Local<S>;

    fn new() -> Self {
        let pair = Pair::default();
        Self {
            root: Local::on(pair.root.clone()),
            debtor: Local::on(pair.debtor.clone()),
            pair,
        }
    }

    fn root(&self) -> &Local<S> {
        &self.root
    }

    fn debtor(&self) -> &Local<S> {
        &self.debtor
    }

    fn take_cached(&self, mode: S::Mode) -> Option<HeldOf<S>> {
        self.debtor.take_cached(mode)
    }

    fn return_spare(&self) {
        self.debtor.handle().return_spare();
    }

    fn carry_up(&self) -> usize {
        self.pair.carry_up()
    }

    fn carry_down(&self) -> usize {
        self.pair.carry_down()
    }

    fn assert_idle(&self) {
        self.pair.assert_idle();
    }
}

fn carry<S: Subject>(from: &Node<S>, to: PeerId, receiver: &Node<S>, as_peer: PeerId) -> usize {
    let mut count = 0;
    while let Some(item) = from.next_sent(to) {
        let has_expired =
            matches!(&item.message, Message::Want(want) if want.deadline == Some(Duration::ZERO));
        let driver = Driver::of(receiver.domain());
        let delivered = driver.deliver(as_peer, item);
        delivered.expect("a correct peer should not violate the protocol");

        // A failed `try` request waits until the receiver's timer has answered its inquiry.
        if has_expired {
            driver.on_deadline(driver.now());
        }
        count += 1;
        assert!(count < MESSAGES_MAX, "a node never stops sending messages");
    }
    count
}
