//! Distributed semaphores, byte-range locks, path locks, unique identifiers and sequences.
//!
//! Like the read-write lock, each of these resource types has a handle with async methods. Each
//! also defines its *credit*, which is what a node borrows in order to use the resource.
//!
//! | type | credit | use |
//! |---|---|---|
//! | [`Semaphore`] | units | a cluster-wide concurrency limit, or a quota that is consumed and refilled |
//! | [`IdRange`] | consumable identifiers | identifiers that are unique across the cluster and across restarts |
//! | [`Sequence`] | one exclusive unit | numbers that increase across the whole cluster |
//! | [`ByteRange`] | shares of each byte | read and write locks on ranges, which can be split, merged, and partly upgraded or downgraded |
//! | [`PathLock`] | derived from a conflict table | read and write locks on a path and everything below it |
//!
//! [`Lock`] is the handle for any other resource type, including your own.
//!
//! # Examples
//!
//! You normally get a handle from a `Client` or `Node` of the `rm-net` crate. You can also create
//! one from any [`Domain`]. The framework has no built-in types, so first register the type with
//! [`Domain::with_type`].
//!
//! ```
//! # rm_net::framework::runtime::block_on(async {
//! let client = rm_net::Client::in_process();
//! // At most four jobs run concurrently in the whole cluster.
//! let slots = client.semaphore("render/slots", 4);
//! let permit = slots.acquire(1).await?;
//!
//! // Each job gets an identifier that is never reused.
//! let jobs = client.id_range("render/jobs");
//! let id = jobs.next().await?;
//! println!("running job {id}");
//!
//! drop(permit); // frees the slot
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```
//!
//! # Guards
//!
//! Guards and permits are `Send`. Dropping one is synchronous, cannot fail and needs no runtime. A
//! guard can be *lost* if its node's lease expires, and a lost guard never becomes valid again.
//!
//! [`Domain`]: rm_core::runtime::Domain
//! [`Domain::with_type`]: rm_core::runtime::Domain::with_type
//!
//! # Requests and guards
//!
//! Set a request's options, and then await it or call `blocking`. Every request below accepts
//! `timeout` and `deadline`.
//!
//! | Request | `label` | `transaction` | `priority`, `yields_within`, `trace` |
//! |---|---|---|---|
//! | Read-write lock, `Guarded`, `lock_all` | yes | yes | yes |
//! | `resource::<T>`, path lock, six-mode lock | yes | yes | yes |
//! | Semaphore, byte range, ID range, sequence | yes | yes | yes |
//! | `convert`, and `upgrade` of a byte range | the guard's | yes | |
//! | `upgrade` of a read-write lock or a path | the guard's | the guard's | |
//! | Counter (except for `flush`), object transaction | yes | | |
//! | Operation | its name | | |
//! | Snapshot, file lock | | | |
//!
//! All guards and permits have `fence`, `is_valid`, `why_lost`, `valid_for`, `lost`, `loss_signal`,
//! `is_wanted`, `wanted` and `release`, which a permit calls `release_all`. The result of
//! `lock_all` has `is_valid`, `valid_for`, `lost`, `loss_signal` and `release`.
//!
//! Readers on one node can share a hold. A reader's `loss_signal` then reports the release when the
//! last of those readers has finished, and new readers take the slow path until then.
//!
//! A request's trace context reaches the holder through `wanted`, and the traces of its blockers
//! appear in its error. Labels and traces do not affect locking decisions.

pub mod byte_range;
#[doc(hidden)]
pub mod doc;
pub mod id_range;
pub mod lock;
pub mod path;
pub mod request;
pub mod semaphore;
pub mod sequence;

pub use rm_core::error::LostReason;
pub use rm_core::runtime::{AcquireError, Holder};

pub use self::byte_range::{ByteRange, ByteRangeType, RangeCredit};
pub use self::id_range::{IdRange, IdRangeType, Ids};
pub use self::lock::{Lock, LockGuard, OwnedLockGuard};
pub use self::path::{PathGuard, PathLock, PathType};
pub use self::request::{Acquiring, Either, Request};
pub use self::semaphore::{Semaphore, SemaphoreType, Units};
pub use self::sequence::{Sequence, SequenceType};
