//! Nodes and clients: usage credit between processes.
//!
//! A [`Node`] is the root of resources: in one process ([`Node::standalone`]), or as a server that others
//! borrow from ([`Node::builder`]). A [`Client`] borrows from a server. Both give locks by name, and cache
//! what they were lent: taking the same lock again costs no packet.
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
//! use rm_net::{Client, Node};
//!
//! let dir = tempfile::tempdir()?;
//! let server = Node::builder().name("server").listen("127.0.0.1:0").data_dir(dir.path()).start().await?;
//! let endpoint = server.local_addr().expect("it listens").to_string();
//!
//! let client = Client::connect(&endpoint).await?;
//! let lock = client.rw_lock("volumes/42");
//! let writer = lock.write().label("resize").await?;
//! assert!(writer.fence() > 0);
//! drop(writer);
//! client.close().await;
//! assert!(server.stop().await.is_clean);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```

#[cfg(all(feature = "cli", unix))]
#[doc(hidden)]
pub mod cli;
pub mod client;
#[doc(hidden)]
pub mod clock;
#[cfg(feature = "etcd")]
pub mod coordinator;
pub mod error;
pub mod fenced_file;
#[doc(hidden)]
pub mod frame;
pub mod node;
#[cfg(feature = "txn")]
pub mod objects;
pub mod operator;
#[cfg(feature = "metrics")]
pub mod telemetry;
#[cfg(all(feature = "testing", unix))]
#[doc(hidden)]
pub mod testing;
#[cfg(feature = "tower")]
pub mod tower;
pub mod transport;
#[doc(hidden)]
pub mod wire;

mod access_rules;
mod address;
mod backoff;
mod busy_poll;
mod cluster_sessions;
mod connection;
mod connection_limiter;
mod context;
mod domain;
mod durable;
mod executor;
mod hold_checks;
#[cfg(all(feature = "http", unix))]
mod http;
mod inquiry;
mod list_scan;
mod locks;
mod maintenance;
#[cfg(feature = "etcd")]
mod member;
mod operator_state;
mod peer;
mod peer_table;
mod process_identity;
mod renewal_hold;
mod self_connections;
mod server;
mod standing;
mod store;
mod supervisor;
mod suspend;
mod types;

#[cfg(feature = "dlm")]
pub use rm_dlm as dlm;

pub use self::busy_poll::set_busy_poll;
#[cfg(all(feature = "cli", unix))]
pub use self::cli::Daemon;
pub use self::client::{Client, ClientBuilder, DEFAULT_ENDPOINT};
pub use self::error::{ConnectError, InspectError, StartError};
pub use self::node::{Node, NodeBuilder, StopReport};
pub use self::operator::Operator;
pub use self::transport::{Address, AddressError, Transport};
#[cfg(feature = "tls")]
pub use self::transport::{CertificateRole, CertificateView, TlsConfig, TlsError, TlsFiles};
