//! A crowd of simultaneous `try` requests, for the tests of each type.

use core::time::Duration;

use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::testing::cluster::{Asked, Cluster};
use rm_core::testing::explore::Tree;

/// More requests than a recall has steps.
pub(crate) const TRIES: usize = 80;

/// The root's client that has used the resource before the tries.
pub(crate) const FORMER_USER: usize = 1;

pub(crate) const AGENT: usize = 2;

/// Where the tries are made.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Layout {
    OneClient,
    DirectClients,
    BehindAgent,
}

pub(crate) const LAYOUTS: [Layout; 3] = [
    Layout::OneClient,
    Layout::DirectClients,
    Layout::BehindAgent,
];

/// Creates a cluster with the former user, an agent and one client for each try.
pub(crate) fn cluster_of<T: ResourceType>(resource_type: &T, layout: Layout) -> Cluster<T> {
    let creditor = match layout {
        Layout::OneClient | Layout::DirectClients => 0,
        Layout::BehindAgent => AGENT,
    };
    let mut tree = Tree::star(2);
    for client in 0..TRIES {
        tree = tree.with(&format!("client-{client}"), creditor);
    }

    Cluster::new(resource_type, tree, Policy::default())
}

/// Starts a try for `ask` at each client, or all tries at one client.
pub(crate) fn start_tries<T: ResourceType>(
    cluster: &mut Cluster<T>,
    layout: Layout,
    ask: &T::Level,
) -> Vec<Asked> {
    let node = |index| match layout {
        Layout::OneClient => AGENT + 1,
        Layout::DirectClients | Layout::BehindAgent => AGENT + 1 + index,
    };
    (0..TRIES)
        .map(|index| cluster.try_acquire(node(index), ask.clone()))
        .collect()
}

/// Delivers messages with a delay of 1 ms until every try is answered. Returns their number.
pub(crate) fn answer<T: ResourceType>(cluster: &mut Cluster<T>, tries: &[Asked]) -> usize {
    let mut messages = 0;
    for _ in 0..100 {
        messages += cluster.deliver_all();
        if !tries.iter().any(|&tried| cluster.waits(tried)) {
            return messages;
        }
        cluster.advance(Duration::from_millis(1));
    }
    panic!("a try still waits after 50 round trips");
}

pub(crate) fn granted<T: ResourceType>(cluster: &Cluster<T>, tries: &[Asked]) -> usize {
    tries.iter().filter(|&&tried| cluster.holds(tried)).count()
}
