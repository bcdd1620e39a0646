//! Methods of a client that only the project's own crates use.

use crate::Client;

/// Internal methods of [`Client`].
pub trait ClientExt {
    /// Passes each warning about a semaphore's limit to `listener`, on the client's thread. Only
    /// the first call has an effect.
    fn on_limit_warning(&self, listener: impl Fn(String) + Send + Sync + 'static);
}

impl ClientExt for Client {
    fn on_limit_warning(&self, listener: impl Fn(String) + Send + Sync + 'static) {
        let warnings = &self.context.limit_warnings;
        warnings.listener.get_or_init(|| Box::new(listener));
    }
}
