//! Cached distributed locks, with an async client and an embeddable server.
//!
//! - A [`Client`] connects to a server, such as the `rmd` daemon, and takes read-write locks,
//!   semaphores and byte-range locks by name.
//! - A [`Node`] manages locks itself, either within one process ([`Node::standalone`]) or as a
//!   server, relay or cluster member ([`Node::builder`]). It offers the same lock methods as a
//!   client.
//! - An [`Operator`] sends administrative queries and commands to a server.
//!
//! The right to use a resource is called *credit*. A client borrows credit from the server and
//! caches it until the server recalls it, so reacquiring a lock sends no message. Borrowed credit
//! is covered by a lease that the client renews in the background. Each guard has a fencing token,
//! which storage can use to reject writes from a holder whose lease has expired (see
//! [`fenced_file`]).
//!
//! This crate re-exports every type that its API uses. The common ones are at the top level, and
//! the others are in [`rwlock`], [`types`] and [`framework`]. To define a lock with your own modes,
//! see [`lock_type!`].
//!
//! By default, connections are allowed only within one machine. See [`Transport`] for TLS.
//!
//! # Features
//!
//! The default features include the daemon and its dependencies. A program that only takes locks
//! should set `default-features = false` and add the features that it needs, such as `tls`.
//!
//! | Feature | Default | Adds |
//! |---|---|---|
//! | `tls` | yes | TLS connections |
//! | `metrics` | yes | Wait and hold times, reported to the program's metrics recorder |
//! | `dlm` | yes | Six-mode locks and counters |
//! | `txn` | yes | Transactions on objects |
//! | `etcd` | yes | Cluster membership through etcd, for servers |
//! | `cli` | yes | `Daemon`, which builds an `rmd` with custom resource types |
//! | `http` | yes | The web page, metrics and health checks of `rmd` |
//! | `top` | yes | The live view of `rmctl top` |
//! | `objects` | no | Object servers |
//! | `tower` | no | A layer for `tower` services |
//! | `opentelemetry` | no | Links from a request's span to the spans of its blockers |
//! | `programs` | no | The programs `rmd` and `rmctl` |
//! | `verify` | no | Tests of custom resource types, for dev-dependencies |
//! | `testing` | no | etcd servers for tests |
//!
//! # Examples
//!
//! Start a server and take a write lock through a client:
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
pub use rm_cli as cli;
#[cfg(all(feature = "cli", unix))]
#[doc(inline)]
pub use rm_cli::Daemon;
pub use rm_core as framework;
pub use rm_core::lock_type;
pub use rm_core::runtime::{AcquireError, Holder, LockTransaction, LossSignal, Waiter};
#[cfg(feature = "verify")]
pub use rm_core::testing::verify;
#[cfg(feature = "dlm")]
pub use rm_dlm as dlm;
#[doc(hidden)]
pub use rm_node::clock;
#[cfg(feature = "etcd")]
#[doc(inline)]
pub use rm_node::etcd;
#[cfg(feature = "etcd")]
#[doc(hidden)]
pub use rm_node::etcd as coordinator;
#[cfg(feature = "txn")]
#[doc(inline)]
pub use rm_node::objects;
#[cfg(feature = "metrics")]
#[doc(inline)]
pub use rm_node::telemetry;
#[cfg(all(feature = "testing", unix))]
#[doc(hidden)]
pub use rm_node::testing;
#[cfg(feature = "tower")]
#[doc(inline)]
pub use rm_node::tower;
#[doc(inline)]
pub use rm_node::{
    Address, AddressError, Client, ClientBuilder, ConnectError, DEFAULT_ENDPOINT, InspectError,
    Node, NodeBuilder, Operator, StartError, StopReport, Transport, client, error, fenced_file,
    node, operator, set_busy_poll, transport,
};
#[cfg(feature = "tls")]
#[doc(inline)]
pub use rm_node::{CertificateRole, CertificateView, TlsConfig, TlsError, TlsFiles};
pub use rm_rwlock as rwlock;
pub use rm_rwlock::all::{AllGuards, LockAllError, Named};
pub use rm_rwlock::guarded::Guarded;
pub use rm_rwlock::{
    LostReason, OwnedReadGuard, OwnedUpgradableGuard, OwnedWriteGuard, ReadGuard, RwLock,
    UpgradableGuard, Value, WriteError, WriteGuard, Writer,
};
pub use rm_types as types;
pub use rm_types::{
    ByteRange, IdRange, Lock, LockGuard, OwnedLockGuard, PathGuard, PathLock, Semaphore, Sequence,
};
#[doc(hidden)]
pub use rm_wire::{self as wire, frame};

/// The examples of the manual's guides.
#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../../docs/guides/deadlocks.md")]
    struct Deadlocks;

    #[doc = include_str!("../../docs/guides/porting.md")]
    struct Porting;

    #[doc = include_str!("../../docs/guides/recipes.md")]
    struct Recipes;

    #[cfg(feature = "objects")]
    #[doc = include_str!("../../docs/guides/transactions.md")]
    struct Transactions;

    #[doc = include_str!("../../docs/guides/using-locks.md")]
    struct UsingLocks;
}
