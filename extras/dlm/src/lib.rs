//! Six-mode locks, as provided by classic distributed lock managers (DLMs).
//!
//! | Mode | Access | Compatible with |
//! |---|---|---|
//! | [`Nl`](Mode::Nl), null | none; a placeholder for later conversion | all modes |
//! | [`Cr`](Mode::Cr), concurrent read | read, while others may write | all except EX |
//! | [`Cw`](Mode::Cw), concurrent write | write, while others may write | NL, CR, CW |
//! | [`Pr`](Mode::Pr), protected read | read, with no writers | NL, CR, PR |
//! | [`Pw`](Mode::Pw), protected write | write, with no other writers | NL, CR |
//! | [`Ex`](Mode::Ex), exclusive | exclusive | NL |
//!
//! The lock mode is a run-time value instead of a type parameter, because DLM applications choose
//! it at run time. If you need only shared and exclusive access, prefer the read-write lock, whose
//! guards encode their mode in their type.
//!
//! In `rm-net`, the feature `dlm` provides this crate as `rm_net::dlm`.
//!
//! # Examples
//!
//! ```
//! use rm_net::dlm::Mode;
//!
//! # rm_net::framework::runtime::block_on(async {
//! let client = rm_net::Client::in_process();
//! let lock = client.dlm_lock("catalog");
//!
//! // Prepare an update while concurrent readers continue.
//! let mut writer = lock.lock(Mode::Pw).await?;
//! let reader = lock.lock(Mode::Cr).await?;
//! drop(reader);
//!
//! // Exclude all readers to apply it.
//! writer.convert(Mode::Ex).await?;
//! writer.set_value("edition 2")?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```
//!
//! # Behavior
//!
//! **Fairness.** Requests have a single cluster-wide order, and wait only for older conflicting
//! requests. A conversion also overtakes the requests that wait for its guard. If conversions block
//! each other in a cycle, one fails immediately with [`AcquireError::WouldDeadlock`] and keeps its
//! current mode.
//!
//! **Value block.** Each lock stores a small byte string. Holders in PW or EX can write it, and
//! holders in CW, PR, PW or EX can read it without sending a message.
//!
//! **Cancellation.** Dropping a request's future cancels the request. Dropping a conversion leaves
//! the guard in its previous mode, except as described for [`Convert`].
//!
//! **Counters.** This crate also provides [`Counter`], a cluster-wide counter like those of classic
//! lock managers.
//!
//! **Guards** are `Send`. Dropping a guard is synchronous, cannot fail and needs no runtime. A
//! guard on a client is *lost* if the lease of its session expires. The loss is permanent.

pub mod counter;
mod credit;
#[doc(hidden)]
pub mod doc;
mod guard;
mod label;
mod lock;
pub mod manager;
mod mode;
#[expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "changes are covered by the protocol version in the first packet"
)]
pub mod packet;

pub use rm_core::error::LostReason;
pub use rm_core::runtime::{AcquireError, Holder};
pub use rm_core::value::{Value, WriteError};
pub use rm_types::Request;

pub use self::counter::{Counter, CounterError, CounterRequest, CounterType};
pub use self::credit::{DlmType, Level, Shares};
pub use self::guard::{Convert, Guard, GuardRef, OwnedGuard, ReduceError};
pub use self::lock::DlmLock;
pub use self::mode::{Mode, UnknownMode};
