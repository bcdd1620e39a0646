//! The interface through which a node and its server use the object server.
//!
//! This is a trait so that the context does not have to import `objects`, which depends on the
//! context and the client.

use std::pin::Pin;
use std::sync::Arc;

use rm_protocol::session::packet::Welcome;

use crate::peer::connection::PendingConnection;

/// The future returned by methods of [`ObjectService`].
pub(crate) type BoxFuture<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// The object server of a node.
pub(crate) trait ObjectService: Send + Sync {
    /// Serves a connection whose `Hello` packet was accepted, until the connection closes.
    fn serve(self: Arc<Self>, pending: PendingConnection, welcome: Welcome) -> BoxFuture<'static>;

    /// Applies changed access rules to open connections and pending transactions.
    fn enforce_rules(&self);

    /// Stops the object server's thread and closes the database. In-flight transactions resume at
    /// the next start.
    fn stop(&self) -> BoxFuture<'_>;

    /// Returns the reason why the database is currently not writable, if any. This call blocks.
    fn disk_fault(&self) -> Option<String>;

    /// Returns the number of pending transactions, and the age of the oldest.
    #[cfg(feature = "metrics")]
    fn pending(&self) -> (usize, std::time::Duration);
}
