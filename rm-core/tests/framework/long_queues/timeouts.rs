//! Tests of many requests for one lock that time out together.

use core::task::Poll;

use rm_core::policy::Policy;
use rm_core::runtime::{AcquireError, BlockerKind, Domain, Role};

use super::{MS, get, poll, run, start};
use crate::net::Net;

const REQUESTS: usize = 200;

/// Trees whose last node is a client of the root, or of a relay. Node 1 is another client.
const TREES: [&[usize]; 2] = [&[0, 0], &[0, 0, 2]];

/// Lets readers and writers at the last node time out together, and returns their errors.
fn time_out(net: &mut Net, writers_one_in: usize) -> Vec<AcquireError> {
    let lock = net.lock(net.len() - 1, "a");
    let ask = |index| {
        let lock = lock.clone();
        start(async move {
            match index % writers_one_in {
                0 => lock.write().timeout(100 * MS).await.map(drop),
                _ => lock.read().timeout(100 * MS).await.map(drop),
            }
        })
    };
    let mut requests: Vec<_> = (1..=REQUESTS).map(ask).collect();
    run(net, 99, MS);

    let before = net.sent().0;
    run(net, 10, MS);
    let messages = net.sent().0 - before;
    assert!(messages <= 20, "{messages} messages");

    let error = |outcome| match outcome {
        Poll::Ready(Err(error)) => error,
        other => panic!("{other:?}"),
    };
    requests.iter_mut().map(poll).map(error).collect()
}

#[test]
fn every_timeout_in_a_grace_period_reports_the_outage() {
    for creditors in TREES {
        for writers_one_in in [1, 2, usize::MAX] {
            let mut net = Net::with_domains(creditors, 0, |_, mut settings, mut role, network| {
                settings.owner.policy = Policy::default();
                if let Role::Root { grace, .. } = &mut role {
                    *grace = true;
                }
                Domain::new(settings, role, network)
            });

            for error in time_out(&mut net, writers_one_in) {
                assert!(matches!(error, AcquireError::Unavailable), "{error}");
            }
        }
    }
}

#[test]
fn every_timeout_behind_a_holder_names_it() {
    for creditors in TREES {
        for writers_one_in in [1, 2, usize::MAX] {
            let mut net = Net::realistic(creditors, 0);
            let request = net.lock(1, "a").write_owned().label("backup");
            let _holder = get(&mut net, request);

            for error in time_out(&mut net, writers_one_in) {
                let AcquireError::Timeout { holders, .. } = &error else {
                    panic!("{error}");
                };
                let holder = (holders[0].kind, &*holders[0].label);
                assert_eq!(holder, (BlockerKind::Holder, "backup"), "{error}");
            }
        }
    }
}
