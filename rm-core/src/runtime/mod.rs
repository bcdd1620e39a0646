//! The runtime, a thread-safe async layer over the state machines: what every resource type gets without writing it.
//!
//! ```text
//! Domain         one node's resources of all registered types
//!  Table         the resources of one type, in shards by name
//!   Resource     one owner behind a mutex, and the callers that wait for it or hold of it
//!    Acquire     the future of one request
//!    Held        what it ends in
//! Host           what the domain needs of its node: clocks, and a way to send
//! LeaseDeadline  until when what was borrowed may be used
//! WindUp         the future of a graceful drain
//! ```
//!
//! **How an input runs.** Lock the resource; let the owner decide; put its messages into the sessions' queues, still
//! under the lock, so that they leave in the order in which it decided; note outcomes in the callers'
//! slots; unlock; only then wake callers and sessions. So no user code (wakers) runs under a lock, and
//! nothing here blocks but for a mutex held for the time of one decision.
//!
//! **Cancellation.** Dropping an [`Acquire`] withdraws its request. If the grant has come in the meantime, it is
//! released: the credit warms the cache. A slot's generation tells a late outcome from its successor's.
//!
//! **Lost.** A hold whose lease ran out is lost for good. Every use compares the clock with the lease's deadline
//! first, so a process that slept past it finds out before it acts, whatever its timers do.
//!
//! **Fork.** A domain belongs to the process that created it. In a forked child, any of its mutexes
//! may be locked by a thread that does not exist there, and its sessions are the parent's. So each
//! method that a user can reach checks `is_inherited` before it locks anything. An inherited domain
//! looks empty, its holds are lost, its requests fail, and its memory is leaked.
//!
//! # Layers
//!
//! The table lists the lowest layer first. A module imports only from the rows above its own, and
//! the files of a folder do not import each other in a cycle.
//!
//! | Modules | Contents |
//! |---|---|
//! | `error`, `fast_path`, `settings`, `unwind` | errors, the lock-free fast path, settings, panic containment |
//! | `request` | request parameters, and the methods that all lock types share |
//! | `stats` | observers, counters and the hottest resources |
//! | `host` | the clocks and the network that a node provides to its domain |
//! | `trace` | spans and events for `tracing` |
//! | `routing` | a debtor's sessions with its creditors, and their lease deadlines |
//! | `context` | state that all resources of a domain share, such as timers |
//! | `resource` | one resource: its owner, behind a mutex, and its callers |
//! | `table` | all resources of one type, sharded by name |
//! | `future` | the futures that callers await, and the holds that they return |
//! | `domain` | the tables of all types, and the operations that span them |

mod context;
mod domain;
mod error;
mod fast_path;
mod future;
mod host;
mod request;
mod resource;
mod routing;
mod settings;
mod stats;
mod table;
pub mod trace;
mod unwind;

pub use self::context::release_reasons::REASONS_MAX;
pub use self::context::shutdown_report::{IN_THE_WAY_MAX, InTheWay, Obstacle, Scope, WindUpReport};
pub use self::context::transaction::Transaction;
pub use self::domain::shutdown::WindUp;
pub use self::domain::{Domain, Handle, WeakDomain};
pub use self::error::{AcquireError, Holder};
pub use self::fast_path::FastPath;
#[doc(hidden)]
pub use self::fast_path::FastPath as Door;
pub use self::future::acquire::{Acquire, Held};
pub use self::future::convert::Convert;
pub use self::future::wanted::{Leaving, Lost, Wanted};
pub use self::host::Host;
pub use self::request::ask::{Ask, Options, Patience};
pub use self::request::blocking::block_on;
pub use self::request::hold_check::{Fenced, HoldQuery, HoldState};
#[doc(hidden)]
pub use self::request::request_methods::WaitLimit;
pub use self::request::waiter::Waiter;
pub use self::resource::loans::Lent;
pub use self::resource::{Resource, ResourceRef};
pub use self::routing::lease_deadline::LeaseDeadline;
#[doc(hidden)]
pub use self::routing::lease_deadline::LeaseDeadline as Trust;
pub use self::settings::{DomainSettings, Role, UNKNOWN};
pub use self::stats::observer::{Observer, Outcome, Subject};
pub use self::stats::totals::{Losses, Totals};
#[cfg(feature = "testing")]
pub(crate) use self::stats::visits::during as visits_during;
pub(crate) use self::table::erased::GivenUp;
pub use self::table::erased::{PeerNames, Visible};
pub use self::table::quota::Quota;
pub use crate::message::BlockerKind;
pub use crate::owner::Settings as OwnerSettings;
