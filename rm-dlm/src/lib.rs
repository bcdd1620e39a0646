//! Locks of six modes, as the classic distributed lock managers have them.
//!
//! | mode | its holder | goes with |
//! |---|---|---|
//! | [`Nl`](Mode::Nl), null | has a place to convert from, and no right | all |
//! | [`Cr`](Mode::Cr), concurrent read | reads, whatever others do | all but EX |
//! | [`Cw`](Mode::Cw), concurrent write | writes beside other writers | NL, CR, CW |
//! | [`Pr`](Mode::Pr), protected read | reads, and nobody writes | NL, CR, PR |
//! | [`Pw`](Mode::Pw), protected write | is the only writer; CR may read beside | NL, CR |
//! | [`Ex`](Mode::Ex), exclusive | is alone | NL |
//!
//! The mode is a value and not a type: programs of this kind choose it while they run. A lock that is read or written and no more
//! is a read-write lock, whose guards know their mode at compile time: take that one where it will do.
//!
//! **Fairness.** Requests are served in one order over the whole cluster, and wait only for older ones that conflict with them. A
//! guard that converts goes before new requests. Of two that convert and wait for each other the younger is denied at once
//! ([`AcquireError::WouldDeadlock`]), and keeps what it had.
//!
//! **Value block.** A lock has a value of some bytes. Who holds PW or EX writes it, who holds CW, PR, PW or EX reads it without a
//! message.
//!
//! **Cancellation.** A request is its future: dropping it withdraws the request. A dropped conversion leaves the guard in its
//! mode.
//!
//! Beside the locks there is the [`Counter`] of those managers: a number that all nodes count on.
//!
//! **Guards** are `Send`. Dropping one is synchronous, cannot fail and needs no runtime. A guard over a network can be *lost*,
//! when the lease of its node's session runs out; what is lost stays lost.

mod convert;
pub mod counter;
mod credit;
#[doc(hidden)]
pub mod doc;
mod guard;
mod lock;
pub mod manager;
mod mode;
#[expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "they change with the version that the first packet says"
)]
pub mod packet;

pub use rm_core::error::LostReason;
pub use rm_core::runtime::{AcquireError, Holder};
pub use rm_core::value::{Value, WriteError};
pub use rm_types::Request;

pub use self::convert::Convert;
pub use self::counter::{Counter, CounterError, CounterType};
pub use self::credit::{DlmType, Level, Shares};
pub use self::guard::{Guard, GuardRef, OwnedGuard, ReduceError};
pub use self::lock::DlmLock;
pub use self::mode::{Mode, UnknownMode};
