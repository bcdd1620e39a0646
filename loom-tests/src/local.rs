//! An adapter that presents a resource on a single node as a lock, so that the test scenarios can
//! acquire it, convert it and shut it down.

use core::future::Future;

use rm_core::credit::{Classes, Credit as _, Level as _};
use rm_core::id::ResourceKey;
use rm_core::resource::{Lending, ResourceType};
use rm_core::runtime::{Acquire, AcquireError, FastPath, Held, WaitMode};

use crate::by_hand::ByHand;
use crate::check::Bound;
use crate::lock::{Converts, ModelLock, ShutsDown};
use crate::node::{AcquireOf, HandleOf, HeldOf, Node, ask};
use crate::subject::{CreditOf, Subject};

/// The resource under test, as described by a [`Subject`], on one node. Clones refer to the same
/// resource.
#[derive(Clone, Debug)]
pub struct Local<S: Subject> {
    node: Node<S>,
    handle: HandleOf<S>,
}

impl<S: Subject> Local<S> {
    /// Opens the resource under test on `node`.
    #[must_use]
    pub fn on(node: Node<S>) -> Self {
        let handle = node.handle();
        Self { node, handle }
    }

    /// Returns the node under test.
    #[must_use]
    pub const fn node(&self) -> &Node<S> {
        &self.node
    }

    /// Returns the resource handle.
    #[must_use]
    pub const fn handle(&self) -> &HandleOf<S> {
        &self.handle
    }

    /// Creates a request for `mode` that waits indefinitely.
    #[must_use]
    pub fn ask(&self, mode: S::Mode) -> ByHand<AcquireOf<S>> {
        ByHand::new(self.request(mode, WaitMode::Forever))
    }

    /// Acquires the resource from cached credit, or returns `None` if that requires a message or
    /// waiting.
    #[must_use]
    pub fn take_cached(&self, mode: S::Mode) -> Option<HeldOf<S>> {
        let level = S::level(mode, self.handle.capital());
        Held::try_cached(self.handle.clone(), &level, S::fast_path(mode), None)
    }

    fn capital() -> CreditOf<S> {
        let key =
            ResourceKey::new(S::KEY.as_bytes()).expect("the key should be a valid resource name");
        S::resource_type().capital(&key)
    }

    fn converts_on_shared_fast_path() -> bool {
        let is_shared = |&from: &S::Mode| S::fast_path(from) == Some(FastPath::Shared);
        let converts = |from| S::MODES.iter().any(|&to| S::has_conversion(from, to));
        S::MODES.iter().copied().filter(is_shared).any(converts)
    }

    fn request(&self, mode: S::Mode, wait_mode: WaitMode) -> AcquireOf<S> {
        let ask = ask::<S>(mode, self.handle.capital());
        Acquire::new(self.handle.clone(), ask.wait_mode(wait_mode))
    }
}

impl<S: Subject> ModelLock for Local<S> {
    type Mode = S::Mode;
    type Guard = HeldOf<S>;

    const MODES: &'static [S::Mode] = S::MODES;

    fn new() -> Self {
        Self::on(Node::root())
    }

    fn acquire(&self, mode: S::Mode) -> impl Future<Output = HeldOf<S>> + Send + 'static {
        let asking = self.request(mode, WaitMode::Forever);
        async move { asking.await.expect("a waiting request should not fail") }
    }

    fn try_acquire(
        &self,
        mode: S::Mode,
    ) -> impl Future<Output = Option<HeldOf<S>>> + Send + 'static {
        let asking = self.request(mode, WaitMode::Try);
        async move {
            match asking.await {
                Ok(held) => Some(held),
                Err(AcquireError::Busy { .. }) => None,
                Err(error) => panic!("expected a grant or a busy error, got: {error}"),
            }
        }
    }

    fn conflict(a: S::Mode, b: S::Mode) -> bool {
        !Self::fit(&[a, b])
    }

    /// Returns `true` if all the modes can be held simultaneously. The resource's total credit must
    /// cover them, no two may conflict, and they must not belong to different compatibility
    /// classes.
    fn fit(together: &[S::Mode]) -> bool {
        let capital = Self::capital();
        let mut left = capital.clone();
        let mut drawn: Vec<CreditOf<S>> = Vec::new();
        let mut classes = Classes::default();
        for &mode in together {
            let level = S::level(mode, &capital);
            let Some(part) = level.draw_all(&left) else {
                return false;
            };

            // A conflict table can have several groups of classes, which `class_of` omits.
            let own_classes = S::Type::classes_of(&level);
            if own_classes.conflicts(classes) {
                return false;
            }

            classes = classes.or(own_classes);
            left = left.less(&part);
            drawn.push(part);
        }
        let is_alone = |(index, a): (usize, &CreditOf<S>)| {
            let mut others = drawn[index + 1..].iter();
            !others.any(|b| a.conflicts(b, &capital))
        };
        drawn.iter().enumerate().all(is_alone)
    }

    fn assert_idle(&self) {
        self.assert_unused();
        self.node.with_owner(|owner| {
            let remaining = match S::Type::LENDING {
                Lending::Loaned => owner.capital(),
                Lending::Consumable => owner.borrowed(),
            };
            assert_eq!(owner.cached(), remaining, "all credit is cached");
        });
        for &mode in S::MODES {
            assert!(
                self.take_cached(mode).is_some(),
                "{mode:?} should be available"
            );
        }
    }
}

impl<S: Subject> Converts for Local<S> {
    const CONVERSION_BOUND: Bound = S::CONVERSION_BOUND;

    async fn convert(guard: &mut HeldOf<S>, to: S::Mode) -> bool {
        // As in the guards of a table, a holder on the shared fast path first gets its own hold.
        if Self::converts_on_shared_fast_path() {
            guard.isolate().expect("the hold should be divisible");
        }

        let to = S::level(to, guard.resource().capital());
        match guard.convert(to).await {
            Ok(()) => true,
            Err(AcquireError::WouldDeadlock { .. }) => false,
            Err(error) => panic!("expected a grant or a deadlock error, got: {error}"),
        }
    }

    fn has_conversion(from: S::Mode, to: S::Mode) -> bool {
        S::has_conversion(from, to)
    }

    /// Returns `true` unless the conversion changes the compatibility class.
    fn is_reversible(from: S::Mode, to: S::Mode) -> bool {
        let capital = Self::capital();
        let classes = |mode| S::Type::classes_of(&S::level(mode, &capital));
        !classes(from).conflicts(classes(to))
    }
}

impl<S: Subject> ShutsDown for Local<S> {
    fn shut_down(&self) {
        self.node.domain().shut_down();
    }

    fn acquire_if_up(
        &self,
        mode: S::Mode,
    ) -> impl Future<Output = Option<HeldOf<S>>> + Send + 'static {
        let asking = self.request(mode, WaitMode::Forever);
        async move {
            match asking.await {
                Ok(held) => Some(held),
                Err(AcquireError::ShuttingDown | AcquireError::SessionLost(_)) => None,
                Err(error) => panic!("expected a grant or a shutdown error, got: {error}"),
            }
        }
    }

    fn is_valid(guard: &HeldOf<S>) -> bool {
        guard.is_valid()
    }

    fn assert_unused(&self) {
        let totals = self.node.domain().totals();
        assert_eq!((totals.holds, totals.waiting), (0, 0));
    }
}
