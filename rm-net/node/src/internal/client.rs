//! Methods of a client that only the project's own crates use.

use std::sync::Arc;

use crate::Client;

/// Internal methods of [`Client`].
pub trait ClientExt {
    /// Passes each later warning about mutual exclusion to `listener`, on the client's thread.
    /// Returns the earlier warnings.
    fn on_warning(&self, listener: impl Fn(String) + Send + Sync + 'static) -> Vec<String>;
}

impl ClientExt for Client {
    fn on_warning(&self, listener: impl Fn(String) + Send + Sync + 'static) -> Vec<String> {
        self.context.warnings.listen(Arc::new(listener))
    }
}
