//! The request orders of an exploration, which assign an age to each request.

use std::collections::BTreeSet;

use super::script::{Client, Step};
use crate::credit::Credit;
use crate::id::{Class, Incarnation, NodeId, Order, Stamp};
use crate::owner::Precedence;

/// Maximum number of request orders in one exploration.
pub const ORDERS_MAX: usize = 10_000;

/// The location of a request (an acquire, a conversion or a graceful shutdown) in a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) client: usize,
    pub(super) step: usize,
    pub(super) class: Class,
    /// For a conversion that waits its turn, the number of earlier requests for the same hold.
    predecessors: usize,
}

/// Returns all requests, sorted by client and step. A request's number is its index in this list.
pub(super) fn requests<C: Credit>(clients: &[Client<C>]) -> Vec<Place> {
    let mut places: Vec<Place> = Vec::new();
    for (client, script) in clients.iter().enumerate() {
        for (step, what) in script.steps.iter().enumerate() {
            let class = match what {
                Step::Acquire { .. } | Step::GracefulShutdown => Class::New,
                Step::Convert { .. } if script.precedence == Precedence::InTurn => Class::New,
                Step::Convert { .. } => Class::Convert,
                Step::Cancel
                | Step::Reduce { .. }
                | Step::Release
                | Step::ReturnSpare
                | Step::RecallIfIdle { .. }
                | Step::WriteValue => continue,
            };
            let predecessors = match (what, class, places.last()) {
                (Step::Convert { .. }, Class::New, Some(previous)) => previous.predecessors + 1,
                _ => 0,
            };
            places.push(Place {
                client,
                step,
                class,
                predecessors,
            });
        }
    }
    places
}

/// The request orders to explore. Each order is explored in a separate run.
///
/// Each request's position in the wait queue (its age) is fixed in advance and does not depend on
/// its arrival time, so an old request can arrive late.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Orders {
    /// Every permutation of the requests in which a conversion is younger than its hold.
    All,
    /// Every permutation of the clients, with each client's requests kept together.
    ByClient,
    /// The given orders. Each is a list of all request numbers, oldest first. Requests are numbered
    /// from 0, by client and then by step.
    Listed(Vec<Vec<usize>>),
    /// A random sample of distinct orders from [`All`](Self::All), determined by the seed. If there
    /// are at most `count` orders, all of them are explored.
    Sampled {
        /// The number of request orders to sample.
        count: usize,
        /// The seed for the random sample.
        seed: u64,
    },
}

impl Orders {
    /// Returns each order as a list of request numbers, oldest first.
    pub(super) fn expand(&self, requests: &[Place], clients: usize) -> Vec<Vec<usize>> {
        let numbers = |class| {
            (0..requests.len())
                .filter(|&n| requests[n].class == class)
                .collect::<Vec<_>>()
        };
        match self {
            Self::All => {
                let converts = permutations(&numbers(Class::Convert));
                let mut news = permutations(&numbers(Class::New));
                news.retain(|order| *order == causal(order, requests));
                assert!(converts.len() * news.len() <= ORDERS_MAX, "{TOO_MANY}");
                let both = |c: &Vec<usize>| news.iter().map(|n| [&n[..], c].concat()).collect();
                converts
                    .iter()
                    .flat_map(|c| -> Vec<_> { both(c) })
                    .collect()
            }
            Self::ByClient => permutations(&(0..clients).collect::<Vec<_>>())
                .iter()
                .map(|order| {
                    let of = |&client: &usize| {
                        (0..requests.len()).filter(move |&n| requests[n].client == client)
                    };
                    order.iter().flat_map(of).collect()
                })
                .collect(),
            Self::Listed(orders) => {
                for order in orders {
                    let mut sorted = order.clone();
                    sorted.sort_unstable();
                    let all = (0..requests.len()).collect::<Vec<_>>();
                    assert!(
                        sorted == all,
                        "a listed order names each request once: {order:?}"
                    );
                }
                orders.clone()
            }
            Self::Sampled { count, seed } => {
                let (converts, news) = (numbers(Class::Convert), numbers(Class::New));
                let all = orders_of(converts.len()).saturating_mul(orders_of(news.len()));
                let all = (requests.iter()).fold(all, |all, place| all / (place.predecessors + 1));
                if all <= *count {
                    return Self::All.expand(requests, clients);
                }
                assert!(*count <= ORDERS_MAX, "{TOO_MANY}");
                let mut lots = *seed;
                let mut drawn = BTreeSet::new();
                while drawn.len() < *count {
                    let news = causal(&shuffled(&news, &mut lots), requests);
                    let converts = shuffled(&converts, &mut lots);
                    drawn.insert([news, converts].concat());
                }
                drawn.into_iter().collect()
            }
        }
    }
}

/// Returns `order` with the requests of each hold exchanged, so that they are in script order.
fn causal(order: &[usize], requests: &[Place]) -> Vec<usize> {
    let mut placed = vec![0; requests.len()];
    let next_of_hold = |&number: &usize| {
        let acquire = number - requests[number].predecessors;
        placed[acquire] += 1;
        acquire + placed[acquire] - 1
    };
    order.iter().map(next_of_hold).collect()
}

/// Returns the number of permutations of `requests` requests.
fn orders_of(requests: usize) -> usize {
    (1..=requests).fold(1, usize::saturating_mul)
}

const TOO_MANY: &str = "too many orders to try them all: use Orders::ByClient or Orders::Sampled";

/// Returns the sort key for request `number`, which is at position `age` in the request order being
/// explored.
pub(super) fn order_of<C>(number: usize, age: usize, place: Place, clients: &[Client<C>]) -> Order {
    let has_turns = (clients.iter()).any(|client| client.precedence == Precedence::InTurn);

    // A conversion that passes another takes an earlier timestamp. Leave room for one pass, so
    // that a second pass also overtakes an unrelated conversion.
    let stamp = match place.class {
        Class::Convert => (1 << 32) + 64 * age as u64,
        Class::New if has_turns => (1 + age as u64) << 16,
        Class::New => 1 + age as u64,
    };
    Order {
        class: place.class,
        stamp: Stamp(stamp),
        party: Incarnation {
            node: NodeId(clients[place.client].place as u64),
            ..Incarnation::default()
        },
        seq: number as u64,
    }
}

fn permutations(items: &[usize]) -> Vec<Vec<usize>> {
    let mut all = vec![Vec::new()];
    for &item in items {
        assert!(all.len() <= ORDERS_MAX, "{TOO_MANY}");
        let into = |p: &Vec<usize>, at: usize| [&p[..at], &[item], &p[at..]].concat();
        all = all
            .iter()
            .flat_map(|p| (0..=p.len()).map(|at| into(p, at)).collect::<Vec<_>>())
            .collect();
    }
    all.sort_unstable();
    all
}

fn shuffled(items: &[usize], lots: &mut u64) -> Vec<usize> {
    let mut order = items.to_vec();
    for last in (1..order.len()).rev() {
        *lots = lots.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let drawn = xxhash_rust::xxh3::xxh3_64(&lots.to_le_bytes());
        order.swap(last, (drawn % (last as u64 + 1)) as usize);
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credit::Units;

    #[test]
    fn all_orders_combine_permutations_of_new_requests_and_conversions() {
        let place = |class| Place {
            client: 0,
            step: 0,
            class,
            predecessors: 0,
        };
        let requests = [place(Class::New), place(Class::Convert), place(Class::New)];
        assert_eq!(Orders::All.expand(&requests, 1), [[0, 2, 1], [2, 0, 1]]);
    }

    #[test]
    fn conversion_is_younger_than_its_hold() {
        let clients = [
            Client::at(0).acquire(Units(1)).convert(Units(2)).release(),
            Client::at(0).acquire(Units(1)).release(),
        ];
        let requests = requests(&clients);
        let all = Orders::All.expand(&requests, 2);
        assert_eq!(all, [[0, 1, 2], [0, 2, 1], [2, 0, 1]]);

        let sampled = Orders::Sampled { count: 2, seed: 7 }.expand(&requests, 2);
        assert!(sampled.iter().all(|order| all.contains(order)));
    }

    #[test]
    fn sampled_orders_are_the_same_for_the_same_seed() {
        let requests = [Place {
            client: 0,
            step: 0,
            class: Class::New,
            predecessors: 0,
        }; 6];
        let orders = |seed| Orders::Sampled { count: 4, seed }.expand(&requests, 1);
        assert_eq!(orders(7), orders(7));
        assert_ne!(orders(7), orders(8));
        assert_eq!(orders(7).len(), 4);
    }

    #[test]
    fn oversized_sample_yields_all_orders() {
        let requests = [Place {
            client: 0,
            step: 0,
            class: Class::New,
            predecessors: 0,
        }; 3];
        let sampled = Orders::Sampled { count: 6, seed: 7 }.expand(&requests, 1);
        assert_eq!(sampled, Orders::All.expand(&requests, 1));
    }
}
