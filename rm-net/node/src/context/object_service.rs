//! The home of a node's objects as the node and its server see it.
//!
//! It is a trait so that the context need not import `objects`, which is built on the context and on the client.

use std::pin::Pin;
use std::sync::Arc;

use rm_core::session::packet::Welcome;

use crate::peer::connection::PendingConnection;

/// The future of a method of [`ObjectService`].
pub(crate) type BoxFuture<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// The home of the objects that a node keeps.
pub(crate) trait ObjectService: Send + Sync {
    /// Serves one connection, whose hello was admitted, to its end.
    fn serve(self: Arc<Self>, pending: PendingConnection, welcome: Welcome) -> BoxFuture<'static>;

    /// Applies changed access rules to open connections and pending transactions.
    fn enforce_rules(&self);

    /// Ends the home's thread, and closes the database. What is under way goes on at the next start.
    fn stop(&self) -> BoxFuture<'_>;

    /// Returns why the database cannot be written now. Blocks.
    fn disk_fault(&self) -> Option<String>;

    /// Returns the number of pending transactions, and the age of the oldest.
    #[cfg(feature = "metrics")]
    fn pending(&self) -> (usize, std::time::Duration);
}
