//! The access rules of a node, for all that call it, and whether callers have to prove who they are.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use rm_core::access::Rules;
use rm_process::Unpoisoned as _;

/// The rules that hold at present. All parts of a node share them.
#[derive(Debug, Default)]
pub(crate) struct AccessRules {
    rules: RwLock<Arc<Rules>>,
    /// Whoever calls over the network has to prove who it is.
    knows_callers: AtomicBool,
    /// There are any: so nothing is looked up where there are none.
    has_any: AtomicBool,
    /// How often they were set.
    generation: AtomicU64,
}

impl AccessRules {
    /// The rules for all that call.
    pub(crate) fn present(&self) -> Arc<Rules> {
        let rules = self.rules.read();
        Arc::clone(&rules.unpoisoned())
    }

    /// Returns whether there are any.
    pub(crate) fn has_any(&self) -> bool {
        // Acquire pairs with the release in `set`.
        self.has_any.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self, rules: Arc<Rules>) {
        let is_closed = !rules.is_open();
        *self.rules.write().unpoisoned() = rules;
        // Release pairs with the acquire in `has_any`: whoever sees that there are any sees these.
        self.has_any.store(is_closed, Ordering::Release);
        // Release pairs with the acquire in `generation`. Last: whoever sees the former number is visited afterwards.
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// The number of times that the rules were set.
    pub(crate) fn generation(&self) -> u64 {
        // Acquire pairs with the release in `set`.
        self.generation.load(Ordering::Acquire)
    }

    /// Returns whether whoever calls over the network has to prove who it is.
    pub(crate) fn knows_callers(&self) -> bool {
        // Relaxed: for people, and set before anybody can ask.
        self.knows_callers.load(Ordering::Relaxed)
    }

    pub(crate) fn set_knows_callers(&self, knows: bool) {
        // Relaxed: for people, and set before anybody can ask.
        self.knows_callers.store(knows, Ordering::Relaxed);
    }
}
