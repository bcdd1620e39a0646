//! Stores a node's access rules and whether callers must authenticate.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use rm_core::access::Rules;
use rm_process::Unpoisoned as _;

/// The current access rules, shared by all parts of a node.
#[derive(Debug, Default)]
pub(crate) struct AccessRules {
    rules: RwLock<Arc<Rules>>,
    /// Whether network callers must authenticate.
    knows_callers: AtomicBool,
    /// Whether any rules are configured. Avoids the lookup if there are none.
    has_any: AtomicBool,
    /// Number of times that the rules have been set.
    generation: AtomicU64,
}

impl AccessRules {
    /// Returns the current rules.
    pub(crate) fn present(&self) -> Arc<Rules> {
        let rules = self.rules.read();
        Arc::clone(&rules.unpoisoned())
    }

    /// Returns `true` if access rules are configured.
    pub(crate) fn has_any(&self) -> bool {
        // Acquire pairs with the release in `set`.
        self.has_any.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self, rules: Arc<Rules>) {
        let is_closed = !rules.is_open();
        *self.rules.write().unpoisoned() = rules;
        // Release pairs with the acquire in `has_any`, so a thread that sees the flag also sees
        // these rules.
        self.has_any.store(is_closed, Ordering::Release);
        // Release pairs with the acquire in `generation`. Incremented last, so anything checked
        // under the previous generation is checked again afterwards.
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Returns the number of times that the rules have been set.
    pub(crate) fn generation(&self) -> u64 {
        // Acquire pairs with the release in `set`.
        self.generation.load(Ordering::Acquire)
    }

    /// Returns `true` if network callers must authenticate.
    pub(crate) fn knows_callers(&self) -> bool {
        // Relaxed: the flag is only reported, and it is set before any query can arrive.
        self.knows_callers.load(Ordering::Relaxed)
    }

    pub(crate) fn set_knows_callers(&self, knows: bool) {
        // Relaxed: the flag is only reported, and it is set before any query can arrive.
        self.knows_callers.store(knows, Ordering::Relaxed);
    }
}
