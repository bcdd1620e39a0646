//! Tests that requests for weights ask for no more than they need.

use core::task::Poll;

use rm_core::access::Access;
use rm_core::credit::Units;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::runtime::{Acquire, Ask, Domain};

use super::{MS, get, poll, run, start_next};
use crate::net::{Net, key};

/// A budget of bytes. Its smallest amount can have the fast path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Budget<const HAS_FAST_PATH: bool>;

impl<const HAS_FAST_PATH: bool> ResourceType for Budget<HAS_FAST_PATH> {
    type Credit = Units;
    type Level = Units;
    const ID: TypeId = TypeId(if HAS_FAST_PATH { 2_001 } else { 2_002 });
    const NAME: &'static str = if HAS_FAST_PATH {
        "fast-budget"
    } else {
        "budget"
    };

    fn capital(&self, _key: &ResourceKey) -> Units {
        Units(1_000_000)
    }

    fn shared(_capital: &Units) -> Option<Units> {
        HAS_FAST_PATH.then_some(Units(1))
    }

    fn access(ask: &Units, _capital: &Units) -> Access {
        if ask.0 <= 1_000 {
            Access::Share
        } else {
            Access::Exclusive
        }
    }
}

fn small_requests_fit<const HAS_FAST_PATH: bool>() {
    let mut net = Net::with_domains(&[0, 0], 0, |_, mut settings, role, network| {
        settings.owner.policy = Policy::default();
        Domain::new(settings, role, network).with_type(Budget::<HAS_FAST_PATH>)
    });
    let budgets = [1, 2].map(|node| {
        net.domain(node)
            .resource::<Budget<HAS_FAST_PATH>>(&key("memory"))
            .expect("room")
    });
    let ask = |index: usize, units| Acquire::new(&*budgets[index], Ask::new(Units(units)));
    let _long = get(&mut net, ask(0, 997_000));
    let short = get(&mut net, ask(0, 3_000));
    let mut small = [(); 3].map(|()| start_next(&net, ask(1, 50)));
    net.settle();
    drop(short);
    run(&mut net, 100, 100 * MS);
    let granted: Vec<_> = small.iter_mut().map(poll).collect();
    let count = granted
        .iter()
        .filter(|outcome| matches!(outcome, Poll::Ready(Ok(_))))
        .count();
    assert_eq!(count, 3, "150 of 3,000 free units");
}

#[test]
fn weights_that_fit_are_granted() {
    small_requests_fit::<false>();
}

#[test]
fn weights_that_fit_are_granted_if_the_type_has_a_shared_amount() {
    small_requests_fit::<true>();
}
