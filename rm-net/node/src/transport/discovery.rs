//! The endpoints of a client whose program names none.

use std::env;
use std::sync::{Arc, Mutex};

use rm_process::Unpoisoned as _;

use crate::sys::os::agent::find_agent;

/// The endpoints of a borrower. Clones share one list.
#[derive(Clone, Debug)]
pub(crate) enum Endpoints {
    /// The addresses that the program or its environment has named.
    Named(Arc<[String]>),
    /// The agent that was found last, or else the default address.
    Discovered(Arc<Mutex<Arc<[String]>>>),
}

impl Endpoints {
    /// Returns the addresses in `RM_ENDPOINTS`, or else an agent's, or else `default`.
    pub(crate) fn from_environment(default: &str) -> Self {
        let listed = listed_endpoints();
        if !listed.is_empty() {
            return listed.into();
        }

        let address = find_agent().unwrap_or_else(|| default.into());
        Self::Discovered(Arc::new(Mutex::new([address].into())))
    }

    pub(crate) fn current(&self) -> Arc<[String]> {
        match self {
            Self::Named(addresses) => Arc::clone(addresses),
            Self::Discovered(addresses) => Arc::clone(&addresses.lock().unpoisoned()),
        }
    }

    /// Repeats the search for an agent, unless the addresses were named.
    ///
    /// The default address never replaces an agent, whose socket is missing during a restart. A
    /// server at that address may belong to another lock service.
    pub(crate) fn rediscover(&self) {
        if let Self::Discovered(addresses) = self
            && let Some(agent) = find_agent()
        {
            *addresses.lock().unpoisoned() = [agent].into();
        }
    }
}

impl From<Vec<String>> for Endpoints {
    fn from(addresses: Vec<String>) -> Self {
        Self::Named(addresses.into())
    }
}

/// Returns the addresses in `RM_ENDPOINTS`, or else the address of a trusted agent if there is one.
#[must_use]
pub fn discover_endpoints() -> Vec<String> {
    let mut found = listed_endpoints();
    if found.is_empty() {
        found.extend(find_agent());
    }
    found
}

/// Returns the addresses in `RM_ENDPOINTS`.
fn listed_endpoints() -> Vec<String> {
    let listed = env::var_os("RM_ENDPOINTS").unwrap_or_default();
    let listed = crate::address::mask_password(&listed.to_string_lossy());
    let listed = listed.split(',').map(str::trim);
    let listed = listed.filter(|entry| !entry.is_empty());
    listed.map(str::to_owned).collect()
}
