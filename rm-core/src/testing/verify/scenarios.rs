//! Small exploration scenarios generated from the sample requests.
//!
//! For every pair of sample requests, the scenarios place the requests at two leaf nodes and cover
//! each way that they can interact: as plain requests, as `try` requests, with cancellation, with
//! voluntary returns, and as an upgrade or downgrade. The sample with the most conflicts and the
//! sample with the fewest are also explored together in larger trees.

use core::fmt;

use super::Budget;
use crate::credit::{Classes, Credit, Level};
use crate::resource::{Lending, ResourceType};
use crate::testing::compatibility::level;
use crate::testing::explore::{Client, Orders, Tree};
use crate::testing::laws::compatibility::of_requests;

/// Maximum number of compatibility classes to test. Two conflicting classes exercise all the
/// relevant behavior.
const CLASSES_MAX: usize = 2;

/// A client's request: an amount of credit and an optional compatibility class.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Ask<C> {
    credit: C,
    classes: Classes,
    /// The human-readable name of the mode.
    mode: &'static str,
}

impl<C: Credit> fmt::Debug for Ask<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.mode, self.credit)
    }
}

impl<C: Credit> Ask<C> {
    /// Creates the request for `level`.
    pub(super) fn of<T: ResourceType<Credit = C>>(level: &T::Level, capital: &C) -> Self {
        Self {
            credit: level.draw(capital),
            classes: T::classes_of(level),
            mode: T::mode_name(level, capital),
        }
    }

    /// Converts this request into the resource type's `Level`.
    pub(super) fn level<T: ResourceType<Credit = C>>(&self) -> T::Level {
        level::<T>(&self.credit, self.classes)
    }

    fn conflicts(&self, other: &Self, capital: &C) -> bool {
        self.credit.conflicts(&other.credit, capital) || self.classes.conflicts(other.classes)
    }

    /// Applies this request's compatibility class to the client's most recent step.
    fn tint(&self, client: Client<C>) -> Client<C> {
        client.in_classes(self.classes)
    }
}

/// Returns a request for each sample amount. If an amount can be shared with other holders, also
/// returns a request for it in each tested compatibility class.
pub(super) fn asks<T: ResourceType>(
    samples: &[T::Credit],
    capital: &T::Credit,
) -> Vec<Ask<T::Credit>> {
    let classes = of_requests::<T>(capital);
    let all = T::classified_credit(capital);
    let mut asks = Vec::new();
    for credit in samples {
        let can_share = !credit.restrict(&all).is_empty() && !credit.covers(&all);
        let classes = classes.iter().take(CLASSES_MAX).filter(|_| can_share);
        for classes in core::iter::once(Classes::NONE).chain(classes.map(|&it| it.into())) {
            asks.push(Ask {
                credit: credit.clone(),
                classes,
                mode: T::mode_name(&level::<T>(credit, classes), capital),
            });
        }
    }
    asks
}

/// An exploration scenario, consisting of a tree and a few clients.
#[derive(Clone, Debug)]
pub(super) struct Scenario<C> {
    pub(super) name: String,
    pub(super) tree: Tree,
    pub(super) clients: Vec<Client<C>>,
    pub(super) orders: Orders,
}

/// Maximum number of requests for which all request orders are explored. Larger scenarios use a
/// sample of the orders.
const ALL_ORDERS_OF: usize = 3;

// Node numbers in the trees.
const ROOT: usize = 0;
const RELAY: usize = 1;

fn asks_for<C: Credit>(node: usize, ask: &Ask<C>) -> Client<C> {
    ask.tint(Client::at(node).acquire(ask.credit.clone()))
}

fn takes<C: Credit>(node: usize, ask: &Ask<C>) -> Client<C> {
    asks_for(node, ask).release()
}

fn tries<C: Credit>(node: usize, ask: &Ask<C>) -> Client<C> {
    let client = Client::at(node).try_acquire(ask.credit.clone());
    ask.tint(client).release()
}

fn cancels<C: Credit>(node: usize, ask: &Ask<C>) -> Client<C> {
    asks_for(node, ask).cancel()
}

fn grows<C: Credit>(node: usize, from: &Ask<C>, to: &Ask<C>) -> Client<C> {
    let client = asks_for(node, from).convert(to.credit.clone());
    to.tint(client).release()
}

fn shrinks<C: Credit>(node: usize, from: &Ask<C>, to: &Ask<C>) -> Client<C> {
    asks_for(node, from).reduce(to.credit.clone()).release()
}

/// Returns all scenarios for a type.
pub(super) fn all<T: ResourceType>(
    asks: &[Ask<T::Credit>],
    capital: &T::Credit,
    budget: Budget,
) -> Vec<Scenario<T::Credit>> {
    let mut builder = ScenarioBuilder {
        budget,
        scenarios: Vec::new(),
    };
    for (index, a) in asks.iter().enumerate() {
        for b in &asks[index..] {
            builder.meet(a, b);
            if T::LENDING == Lending::Loaned {
                builder.change(a, b);
                builder.change(b, a);
            }
        }
    }
    let conflicts =
        |ask: &&Ask<T::Credit>| asks.iter().filter(|o| ask.conflicts(o, capital)).count();
    let (light, heavy) = (
        asks.iter().min_by_key(conflicts),
        asks.iter().max_by_key(conflicts),
    );
    if let (Some(light), Some(heavy)) = (light, heavy) {
        builder.spread(light, heavy);
        if budget == Budget::Thorough {
            builder.crowd(light, heavy);
        }
    }
    builder.scenarios
}

struct ScenarioBuilder<C> {
    budget: Budget,
    scenarios: Vec<Scenario<C>>,
}

impl<C: Credit> ScenarioBuilder<C> {
    fn add<const N: usize>(&mut self, name: String, tree: &Tree, clients: [Client<C>; N]) {
        let requests = clients.iter().map(Client::requests).sum::<usize>();
        let orders = if requests <= ALL_ORDERS_OF {
            Orders::All
        } else {
            let count = match self.budget {
                Budget::Quick => 8,
                Budget::Thorough => 24,
            };
            Orders::Sampled { count, seed: 1 }
        };
        self.scenarios.push(Scenario {
            name,
            tree: tree.clone(),
            clients: clients.into(),
            orders,
        });
    }

    /// Adds scenarios in which two requests are made at two leaves.
    fn meet(&mut self, a: &Ask<C>, b: &Ask<C>) {
        let two = &Tree::star(2);
        let name = |what: &str| format!("{what}, {a:?} against {b:?} at two leaves");
        self.add(
            name("requests, and one at the root"),
            two,
            [takes(1, a), takes(2, b), takes(ROOT, b)],
        );
        self.add(
            name("requests, and another at the first leaf"),
            two,
            [takes(1, a), takes(1, b), takes(2, b)],
        );
        self.add(
            name("tries"),
            two,
            [tries(1, a), tries(2, b), takes(ROOT, a)],
        );
        self.add(
            name("cancellations"),
            two,
            [cancels(1, a), cancels(2, b), takes(ROOT, a)],
        );
        self.add(
            name("voluntary returns"),
            two,
            [takes(1, a).return_spare(), takes(2, b).return_spare()],
        );
    }

    /// Adds scenarios with upgrades and downgrades.
    fn change(&mut self, less: &Ask<C>, more: &Ask<C>) {
        if less == more || !more.credit.covers(&less.credit) {
            return;
        }
        let two = &Tree::star(2);
        let name = |what: &str| format!("{what}, {less:?} and {more:?} at two leaves");
        self.add(
            name("a hold that grows, and others"),
            two,
            [grows(1, less, more), takes(2, less), takes(1, more)],
        );
        self.add(
            name("two holds that grow"),
            two,
            [grows(1, less, more), grows(2, less, more)],
        );
        self.add(
            name("a hold that shrinks, and others"),
            two,
            [shrinks(1, more, less), takes(2, less), takes(ROOT, more)],
        );
    }

    /// Adds scenarios with more owners.
    fn spread(&mut self, light: &Ask<C>, heavy: &Ask<C>) {
        let (three, tree) = (&Tree::star(3), &relay_tree());
        let name = |what: &str| format!("{what}, {light:?} and {heavy:?}");
        self.add(
            name("three leaves"),
            three,
            [takes(1, light), takes(2, light), takes(3, heavy)],
        );
        self.add(
            name("three leaves, all the same"),
            three,
            [takes(1, heavy), takes(2, heavy), takes(3, heavy)],
        );
        self.add(
            name("three leaves, and a try"),
            three,
            [takes(1, light), tries(2, heavy), takes(3, heavy)],
        );
        self.add(
            name("a tree, with requests below, at and outside the relay"),
            tree,
            [takes(2, light), takes(RELAY, light), takes(4, heavy)],
        );
        self.add(
            name("a tree, all the same"),
            tree,
            [takes(2, heavy), takes(3, heavy), takes(4, heavy)],
        );
        self.add(
            name("a tree, a try and a cancellation"),
            tree,
            [tries(2, heavy), cancels(4, heavy), takes(3, light)],
        );
    }

    /// Adds scenarios with more clients and deeper trees.
    fn crowd(&mut self, light: &Ask<C>, heavy: &Ask<C>) {
        let (two, three, tree, deep) =
            (&Tree::star(2), &Tree::star(3), &relay_tree(), &deep_tree());
        let name = |what: &str| format!("{what}, {light:?} and {heavy:?}");
        self.add(
            name("four clients at two leaves"),
            two,
            [
                takes(1, light),
                takes(1, heavy),
                takes(2, light),
                takes(2, heavy),
            ],
        );
        self.add(
            name("four clients at three leaves"),
            three,
            [
                takes(1, light),
                takes(2, heavy),
                takes(3, heavy),
                takes(ROOT, light),
            ],
        );
        self.add(
            name("four clients in a tree"),
            tree,
            [
                takes(2, light),
                takes(3, heavy),
                takes(4, heavy),
                takes(RELAY, light),
            ],
        );
        self.add(
            name("three levels"),
            deep,
            [takes(3, light), takes(4, heavy), takes(RELAY, light)],
        );
    }
}

/// Returns a tree in which the root lends to one leaf and to an intermediate node with two leaves.
fn relay_tree() -> Tree {
    Tree::root()
        .with("M", ROOT)
        .with("L1", RELAY)
        .with("L2", RELAY)
        .with("L3", ROOT)
}

/// Returns a tree with a chain of two intermediate nodes below the root, and two leaves at the
/// bottom.
fn deep_tree() -> Tree {
    Tree::root()
        .with("M", ROOT)
        .with("N", RELAY)
        .with("L1", 2)
        .with("L2", 2)
}
