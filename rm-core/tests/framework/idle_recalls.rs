//! Tests of the recall of idle loans near a limit on resources.
//!
//! Unless a test says otherwise, no time passes and no sweep runs.

mod claims;
mod costs;
mod shutdown;
mod stress;

use std::time::Duration;

use rm_core::policy::Policy;
use rm_core::runtime::{AcquireError, DomainSettings};
use rm_rwlock::OwnedWriteGuard;

use crate::net::{Net, now, write};

const LIMIT: usize = 400;
/// The usage from which idle loans are recalled.
const THRESHOLD: usize = LIMIT * 3 / 4;

/// Sets one limit to [`LIMIT`], or none.
type Limit = fn(&mut DomainSettings);
const TABLE: Limit = |settings| settings.resources_max = LIMIT;
const QUOTA: Limit = |settings| settings.debtor_resources_max = LIMIT;
const DEFAULTS: Limit = |_| {};

/// Creates a tree in which the node `limited` has the `limit`.
fn tree(creditors: &[usize], limited: usize, limit: Limit) -> Net {
    Net::new(creditors, 1, |node, settings| {
        settings.owner = settings.owner.clone().with_policy(Policy::default());
        if node == limited {
            limit(settings);
        }
    })
}

/// Uses `count` names twice each, which leaves them cached.
fn use_twice(net: &mut Net, node: usize, prefix: &str, count: usize) {
    for number in 0..count {
        let name = format!("{prefix}/{number}");
        write(net, node, &name);
        write(net, node, &name);
    }
    net.settle();
}

/// Acquires `count` locks.
fn hold(net: &mut Net, node: usize, count: usize) -> Vec<OwnedWriteGuard> {
    let acquire = |number| {
        let lock = net.lock(node, &format!("held/{number}"));
        now(net, async { lock.write_owned().await.expect("capacity") })
    };
    (0..count).map(acquire).collect()
}

#[test]
fn names_used_twice_are_never_refused() {
    for limit in [TABLE, QUOTA] {
        for (creditors, limited) in [(&[0][..], 0), (&[0, 1], 0), (&[0, 1], 1), (&[0, 1, 2], 1)] {
            let mut net = tree(creditors, limited, limit);
            use_twice(&mut net, creditors.len(), "order", LIMIT * 3 / 2);
        }
    }
}

#[test]
fn names_used_twice_fit_a_tiny_limit() {
    let table: Limit = |settings| settings.resources_max = 8;
    let quota: Limit = |settings| settings.debtor_resources_max = 8;
    for limit in [table, quota] {
        for (creditors, limited) in [(&[0][..], 0), (&[0, 1], 0), (&[0, 1], 1)] {
            let mut net = tree(creditors, limited, limit);
            for round in 0..100 {
                use_twice(&mut net, creditors.len(), &round.to_string(), 1);
            }
        }
    }
}

#[test]
fn relays_own_cache_does_not_fill_a_tiny_limit() {
    let mut net = Net::new(&[0, 1], 1, |node, settings| match node {
        1 => settings.resources_max = 16,
        2 => settings.owner.caches = false,
        _ => {}
    });
    use_twice(&mut net, 2, "order", 300);
}

#[test]
fn names_that_many_clients_read_twice_are_never_refused() {
    const READERS: usize = 6;
    let mut net = tree(&[0; READERS], 0, TABLE);
    for number in 0..LIMIT * 5 / 4 {
        for node in (1..=READERS).flat_map(|node| [node, node]) {
            let lock = net.lock(node, &format!("order/{number}"));
            drop(now(&mut net, async {
                lock.read().await.expect("capacity")
            }));
        }
    }
}

#[test]
fn idle_debtor_frees_capacity_for_another() {
    let mut net = tree(&[0, 0], 0, TABLE);
    use_twice(&mut net, 1, "idle", LIMIT);
    hold(&mut net, 2, LIMIT * 7 / 8);
}

#[test]
fn names_used_twice_fit_alongside_many_holds() {
    for limit in [TABLE, QUOTA] {
        let mut net = tree(&[0], 0, limit);
        let _guards = hold(&mut net, 1, THRESHOLD);
        use_twice(&mut net, 1, "order", 2 * LIMIT);
    }
}

#[test]
fn loans_of_resources_that_others_created_do_not_fill_the_quota() {
    let mut net = tree(&[0, 0], 0, QUOTA);
    for number in 0..2 * LIMIT {
        let name = format!("order/{number}");
        for node in [1, 1, 2, 2] {
            write(&mut net, node, &name);
        }
    }
    assert!(net.domain(0).totals().loans <= LIMIT as u64);
}

#[test]
fn quota_takes_nothing_from_other_debtors() {
    let mut net = tree(&[0, 0], 0, QUOTA);
    use_twice(&mut net, 1, "calm", LIMIT / 2);
    use_twice(&mut net, 2, "order", 2 * LIMIT);
    assert_eq!(net.domain(1).totals().recalls_received, 0);
}

#[test]
fn nothing_is_recalled_below_three_quarters_of_a_limit() {
    for limit in [TABLE, QUOTA] {
        let mut net = tree(&[0], 0, limit);
        let count = THRESHOLD - 1;
        use_twice(&mut net, 1, "order", count);
        assert_eq!(net.sent(), (2 * count as u64, 0));
    }
}

#[test]
fn returned_names_do_not_fill_the_quota() {
    let mut net = Net::new(&[0], 1, |node, settings| match node {
        0 => QUOTA(settings),
        _ => settings.owner.caches = false,
    });
    use_twice(&mut net, 1, "order", LIMIT);
}

#[test]
fn holder_is_not_disturbed() {
    for creditors in [&[0][..], &[0, 1]] {
        let mut net = Net::new(creditors, 1, |node, settings| {
            settings.owner = settings.owner.clone().with_policy(Policy::Max);
            if node == 0 {
                TABLE(settings);
            }
        });
        let node = creditors.len();
        let lock = net.lock(node, "held");
        let request = lock.read().yields_within(Duration::from_nanos(1));
        let guard = now(&mut net, async { request.await.expect("free") });

        let mut recalled_states = 0;
        let handle = net.handle(node, "held");
        for number in 0..LIMIT * 5 / 4 {
            write(&mut net, node, &format!("order/{number}"));
            while net.deliver_one() {
                if handle.with_owner(|owner| owner.is_recalled()) {
                    recalled_states += 1;
                    net.advance(Duration::from_millis(1));
                    assert!(guard.is_valid() && !guard.is_wanted());
                    assert!(lock.try_read_cached().is_some(), "a request is blocked");
                }
            }
        }
        assert!(recalled_states > 0);
        net.check("held");

        drop(guard);
        assert!(lock.try_write_cached().is_some(), "all credit is cached");
    }
}

#[test]
fn value_and_fence_survive() {
    for limit in [TABLE, QUOTA] {
        let mut net = tree(&[0, 1], 0, limit);
        let lock = net.lock(2, "valued");
        let guard = now(&mut net, async { lock.write().await.expect("free") });
        guard.set_value("kept").expect("a writer");
        drop(guard);
        let fence = write(&mut net, 2, "plain");

        use_twice(&mut net, 2, "order", 2 * LIMIT);
        assert!(lock.try_read_cached().is_none(), "the loan was recalled");

        let guard = now(&mut net, async { lock.read().await.expect("free") });
        let value = guard.value().expect("valid").expect("a value");
        assert!(*value.bytes == *b"kept" && !value.may_be_stale());
        assert!(write(&mut net, 2, "plain") > fence);
    }
}

#[test]
fn holds_that_fill_a_limit_are_refused_and_a_refusal_frees_capacity() {
    for limit in [TABLE, QUOTA] {
        let mut net = tree(&[0], 0, limit);
        let guards = hold(&mut net, 1, LIMIT);

        let extra = net.lock(1, "extra");
        let ask = |net: &mut Net| {
            let result = now(net, async { extra.write().await.map(drop) });
            net.settle();
            result
        };
        assert_eq!(ask(&mut net), Err(AcquireError::Refused));

        drop(guards);
        assert_eq!(ask(&mut net), Err(AcquireError::Refused));
        net.advance(Duration::from_secs(1));
        assert_eq!(ask(&mut net), Ok(()));
    }
}
