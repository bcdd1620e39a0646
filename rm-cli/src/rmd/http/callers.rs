//! Limits the number of connections per IP address, so that one client cannot exhaust them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use rm_process::Unpoisoned as _;

use super::CONNECTIONS_PER_ADDRESS_MAX;

/// The number of open connections per IP address. Addresses without connections are removed.
#[derive(Debug, Default)]
pub(super) struct Callers(Mutex<BTreeMap<IpAddr, usize>>);

/// A permit for one connection, which is released on drop.
#[derive(Debug)]
pub(super) struct HttpPermit {
    callers: Arc<Callers>,
    address: IpAddr,
}

impl Callers {
    /// Admits another connection from `address`. Returns `None` if the address has reached its
    /// limit.
    pub(super) fn admit(callers: &Arc<Self>, address: IpAddr) -> Option<HttpPermit> {
        let address = address.to_canonical();
        let mut counts = callers.counts();
        let count = counts.entry(address).or_default();
        if *count == CONNECTIONS_PER_ADDRESS_MAX {
            return None;
        }
        *count += 1;
        let callers = Arc::clone(callers);
        Some(HttpPermit { callers, address })
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        self.0.lock().unpoisoned()
    }
}

impl Drop for HttpPermit {
    fn drop(&mut self) {
        let mut counts = self.callers.counts();
        if let Some(count) = counts.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_per_address_and_closing_frees_a_slot() {
        let callers = Arc::default();
        let (one, other) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let admit = |address| Callers::admit(&callers, address);
        let mut open: Vec<_> = std::iter::from_fn(|| admit(one)).take(1_000).collect();
        assert_eq!(open.len(), CONNECTIONS_PER_ADDRESS_MAX);
        assert!(admit(other).is_some());
        open.pop();
        open.push(admit(one).expect("a slot is free again"));
        assert!(admit(one).is_none());
        drop(open);
        assert!(callers.counts().is_empty());
    }
}
