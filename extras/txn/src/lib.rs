//! Atomic transactions over objects at several object servers. Either all changes of a transaction
//! are applied or none, regardless of which servers crash and when.
//!
//! The protocol is two-phase commit with presumed abort. An [`ObjectServer`] is the state machine
//! of one node that stores objects. It is the *coordinator* of the transactions that clients submit
//! to it, and a *participant* in the transactions of other servers.
//!
//! The state machine has no clock or sockets, and accesses the disk only through its [`Storage`].
//! The code that drives it must guarantee two things:
//!
//! * The writes of one input are atomic, and are ordered after the writes of all earlier inputs.
//! * No [`Effect`] is executed until all writes that preceded it are on disk.
//!
//! If the caller writes each input's changes atomically and in order, and syncs them before
//! executing effects, a server may crash at any point, and messages may be lost, duplicated or
//! reordered.
//!
//! # Deadlock avoidance
//!
//! A transaction's first attempt locks the objects at its coordinator, and may wait there because
//! it holds no other locks yet. It then requests locks from all other servers concurrently. If it
//! is blocked at one of them, the attempt is refused, unless the blocking transactions have
//! committed and are only waiting for their changes to be applied.
//!
//! If a transaction's first commit attempt is refused because of a lock conflict, an *ordered*
//! attempt follows, which locks one server at a time in the order of the server IDs and waits in
//! each queue. A transaction therefore waits only for transactions that are ahead of it, either at
//! a later server or earlier in the same queue. As a result, no cycle can form. At most one attempt
//! per transaction is refused because of a lock conflict.
//!
//! # Confirmation
//!
//! A fenced transaction is one that runs under distributed locks. For such a transaction, the
//! coordinator asks the client for confirmation after every server has locked the objects. The
//! client then checks that it still holds its distributed locks. A later holder of those locks
//! therefore finds the objects locked or already changed, and never sees them change afterward.
//!
//! # Examples
//!
//! Submitting a transaction that writes one object at its coordinator:
//!
//! ```
//! use std::collections::BTreeMap;
//! use std::sync::Arc;
//!
//! use rm_txn::{
//!     BadKey, Effect, ObjectServer, Input, Key, Operation, Part, Request, Step, Storage, TransactionId,
//! };
//!
//! fn submit(server: &mut ObjectServer, storage: &mut impl Storage) -> Result<Vec<Effect>, BadKey> {
//!     let step = Step {
//!         key: Key::new(b"accounts/ann")?,
//!         operation: Operation::Put(b"70"[..].into()),
//!     };
//!     let part = Part { steps: vec![step], label: "deposit".into() };
//!     let request = Request {
//!         id: TransactionId { stamp: 1, client: 7 },
//!         parts: BTreeMap::from([(server.id(), Arc::new(part))]),
//!         is_impatient: false,
//!         needs_confirmation: false,
//!     };
//!
//!     let mut effects = Vec::new();
//!     server.input(Input::Run(request), storage, &mut effects);
//!     // The caller must sync `storage` before it executes the effects.
//!     Ok(effects)
//! }
//! ```

mod doubt;
mod id;
mod locks;
mod message;
mod refusals;
mod server;
mod snapshot;
mod storage;
mod sums;
mod transaction;

pub use self::doubt::InDoubt;
pub use self::id::{
    Attempt, BadId, BadKey, KEY_BYTES_MAX, Key, PartId, ServerId, TransactionId, Version,
};
pub use self::message::{Effect, Message, Say};
pub use self::server::{CommitState, Input, Limits, ObjectServer, PendingView, Reminder, Role};
pub use self::snapshot::ReadRound;
pub use self::storage::{
    Applied, Checked, CommitRecord, Known, PartRecord, PartState, Records, Storage,
};
pub use self::transaction::{
    Operation, Outcome, Part, Refusal, Request, Seen, Step, Value, is_writer,
};
