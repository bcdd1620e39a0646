//! Tests of a relay whose debtor is a proxy in the relay's own process.

use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::fake::FakeHost;
use rm_core::id::PeerId;
use rm_core::item::Item;
use rm_core::owner::Settings;
use rm_core::runtime::{Domain, DomainSettings, Host, LeaseDeadline, Role};
use rm_core::time::Time;
use rm_rwlock::RwLockType;

use crate::single_node::{CREDITOR, DEBTOR, LEASE, READ, domain, hold, lend_all, lock, want};

/// A host whose debtors are proxies.
#[derive(Default)]
struct WithProxies(FakeHost);

impl Host for WithProxies {
    fn now(&self) -> Time {
        self.0.now()
    }

    fn stamp_now(&self) -> Time {
        self.0.stamp_now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        self.0.queue(to, item);
    }

    fn is_proxy(&self, _: PeerId) -> bool {
        true
    }

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}
}

#[test]
fn a_proxy_does_not_take_the_expiry_of_its_relay_for_a_forced_release() {
    let host = Arc::new(WithProxies::default());
    let settings = DomainSettings::new("relay", Settings::default());
    let relay = Domain::new(settings, Role::Debtor, Arc::clone(&host) as Arc<dyn Host>);
    let relay = relay.with_type(RwLockType::default());
    Driver::of(&relay).on_creditor_up(CREDITOR, Arc::new(LeaseDeadline::until(LEASE)));
    lend_all(&relay);

    let (proxy, _) = domain(Role::Debtor);
    Driver::of(&proxy).on_creditor_up(CREDITOR, Arc::new(LeaseDeadline::until(LEASE)));
    let forward_to_proxy = || {
        while let Some(item) = host.0.next_said_to(DEBTOR) {
            Driver::of(&proxy)
                .deliver(CREDITOR, item)
                .expect("no violation");
        }
    };

    let proxied = lock(&proxy);
    Driver::of(&relay)
        .deliver(DEBTOR, want(READ))
        .expect("no violation");
    forward_to_proxy();
    let held = hold(&proxied, READ);

    host.0.clock.set(LEASE);
    Driver::of(&relay).on_deadline(LEASE);
    Driver::of(&relay).review_leases();
    forward_to_proxy();
    assert_eq!(held.why_lost(), Some(LostReason::LeaseExpired));
}
