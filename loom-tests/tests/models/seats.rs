//! The example from docs/tutorial/loom.md, which runs the standard suite on a custom resource type and a
//! custom lock.
//!
//! The guide quotes this file, and the last test checks that the quotations match.

use core::future::Future;

use rm_core::credit::Bits;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_core::runtime::{Acquire, Ask, Held, WaitMode};
use rm_loom::lock::ModelLock;
use rm_loom::node::{HandleOf, HeldOf, Node};
use rm_loom::subject::Subject;

/// A train with three seats, one bit each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Train;

impl ResourceType for Train {
    type Credit = Bits;
    type Level = Bits;
    const ID: TypeId = TypeId(5_000);
    const NAME: &'static str = "train";

    fn capital(&self, _train: &ResourceKey) -> Bits {
        Bits(0b111)
    }
}

/// The requests that the models make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Booking {
    Window,
    Aisle,
    Both,
}

impl Subject for Train {
    type Type = Self;
    type Mode = Booking;
    const MODES: &'static [Booking] = &[Booking::Window, Booking::Aisle, Booking::Both];

    fn resource_type() -> Self {
        Self
    }

    fn level(booking: Booking, _train: &Bits) -> Bits {
        match booking {
            Booking::Window => Bits(0b001),
            Booking::Aisle => Bits(0b010),
            Booking::Both => Bits(0b011),
        }
    }
}

rm_loom::models! { mod train for resource Train }

/// A handle to the first two seats of a train.
#[derive(Clone, Debug)]
struct Bench {
    node: Node<Train>,
    train: HandleOf<Train>,
}

impl ModelLock for Bench {
    type Mode = Booking;
    type Guard = HeldOf<Train>;
    const MODES: &'static [Booking] = &[Booking::Window, Booking::Both];

    fn new() -> Self {
        let node = Node::root();
        let train = node.handle();
        Self { node, train }
    }

    fn acquire(&self, booking: Booking) -> impl Future<Output = Self::Guard> + Send + 'static {
        let seats = Train::level(booking, self.train.capital());
        let request = Acquire::new(self.train.clone(), Ask::new(seats));
        async move {
            request
                .await
                .expect("a waiting request should not fail at the root")
        }
    }

    fn try_acquire(
        &self,
        booking: Booking,
    ) -> impl Future<Output = Option<Self::Guard>> + Send + 'static {
        let ask = Ask::new(Train::level(booking, self.train.capital()));
        let request = Acquire::new(self.train.clone(), ask.wait_mode(WaitMode::Try));
        async move { request.await.ok() }
    }

    fn conflict(a: Booking, b: Booking) -> bool {
        a == b || a == Booking::Both || b == Booking::Both
    }

    fn assert_idle(&self) {
        assert_eq!(self.node.domain().totals().holds, 0);
        let all = Held::try_cached(&*self.train, &Bits(0b111), None, None);
        assert!(all.is_some(), "all seats can be had");
    }
}

rm_loom::models! { mod bench for lock Bench }

#[test]
fn the_guide_shows_the_code_as_it_is() {
    let guide = include_str!("../../../docs/tutorial/loom.md");
    // This crate uses `rm-core` directly, which is what `rm_net::framework` re-exports.
    let guide = guide.replace("rm_net::framework::", "rm_core::");
    let code = without_comments(include_str!("seats.rs"));
    let shown = guide.split("```rust\n").skip(1);
    let shown: Vec<_> = shown.filter_map(|rest| rest.split("```").next()).collect();
    assert!(shown.len() >= 4, "the guide shows code");
    for block in shown {
        assert!(
            code.contains(without_comments(block).trim()),
            "this is not there:\n{block}"
        );
    }
}

/// Removes comment lines, so that the manual can word its comments differently from the source.
fn without_comments(code: &str) -> String {
    let is_code = |line: &&str| !line.trim_start().starts_with("//");
    code.lines().filter(is_code).collect::<Vec<_>>().join("\n")
}
