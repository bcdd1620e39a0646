//! The interface of a classic distributed lock manager (DLM), with flags, lock IDs, status codes
//! and a notification queue for each lock owner.
//!
//! Use this module to port or serve programs written for a classic lock manager. New programs
//! should use [`DlmLock`](crate::DlmLock), whose requests are futures and whose guards release the
//! lock when dropped.
//!
//! ```text
//! Manager     all lockspaces on one node
//!  Lockspace  a lock namespace shared by the nodes that join it, and its orphan locks
//!   Session   one owner, such as a process, with its locks and notice queue
//! ```
//!
//! **Two phases.** [`Session::lock`] validates its arguments and immediately returns the lock ID.
//! The outcome of each call arrives later in the owner's notification queue as a [`Completion`].
//! [`Session::unlock`] also queues a completion, without waiting for the network.
//!
//! **States.** A lock is *requesting*, *held*, *converting* or *finished*. While it is requesting
//! or converting, all calls except a cancel or a forced unlock fail with [`CallError::Busy`]. A
//! cancel or forced unlock withdraws the pending request, which completes as either granted or
//! canceled, never both.
//!
//! **Notices.** A *blocking notice* reports that a lock blocks another request. It is always queued
//! after the lock's grant. Each lock has at most one queued blocking notice, which carries the
//! strongest requested mode. If an owner never reads its queue, the queue therefore grows only with
//! the number of calls. Calls fail once the owner reaches [`LOCKS_MAX`].
//!
//! **Value blocks.** With [`Flags::VALBLK`], a call reads or writes the lock's value block,
//! depending on the old and new modes:
//!
//! | from \ to | NL | CR | CW | PR | PW | EX | unlock |
//! |---|---|---|---|---|---|---|---|
//! | new, NL | read | read | read | read | read | read | |
//! | CR | | read | read | read | read | read | |
//! | CW | | | read | read | read | read | |
//! | PR | | | | read | read | read | |
//! | PW | write | write | write | write | write | read | write |
//! | EX | write | write | write | write | write | write | write |
//!
//! **Deadlocks.** Deadlocks among locks that belong to a [transaction](Call::transaction) are
//! detected, and the request of the youngest transaction fails with [`Status::Deadlock`].
//! [`Flags::NODLCKWT`] and [`Flags::NODLCKBLK`] exclude a lock from detection.
//!
//! **Owner exit.** When an owner exits for any reason, its locks are released immediately. If it
//! held PW or EX and used the value block, the value is marked as possibly stale. A lock held with
//! [`Flags::PERSISTENT`] instead becomes an *orphan lock*, which another owner in the lockspace can
//! adopt ([`Flags::ORPHAN`]) or purge.
//!
//! **Linux rules.** This page and [`Flags`] describe a manager from [`Manager::new`]. A manager from
//! [`Manager::with_linux_rules`] follows the Linux kernel's lock manager where the two differ.
//!
//! # Examples
//!
//! ```
//! use rm_net::dlm::Mode;
//! use rm_net::dlm::manager::{Call, Flags, Join, Manager, Notice, Status, Unlock};
//!
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
//! let client = rm_net::Client::in_process();
//! let manager = Manager::new(client.domain().clone(), |task| drop(tokio::spawn(task)));
//! let space = manager.join("volumes", Join::New).await?;
//! let session = space.session(std::process::id());
//!
//! let id = session.lock(Call::lock("lv_home", Mode::Ex).flags(Flags::NOQUEUE))?;
//! assert_eq!(session.outcome(id).await.status, Status::Granted);
//! session.unlock(id, Unlock::release())?;
//! assert!(matches!(session.next().await, Notice::Completed(done) if done.status == Status::Unlocked));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```

mod call;
mod census;
mod delay;
mod events;
mod incarnation;
mod linux;
mod lock;
mod lockspace;
mod machine;
mod native;
mod notice;
mod orphans;
mod rules;
mod session;
mod space;
mod transactions;
mod transfer;

pub use self::call::{Call, CallError, Callback, Flags, LockId, NAME_MAX, Unlock};
pub use self::census::Census;
pub use self::incarnation::JoinError;
#[doc(hidden)]
pub use self::linux::is_conversion;
pub use self::lockspace::Lockspace;
pub use self::machine::Follows;
pub use self::notice::{Completion, GrantFlags, Notice, Status};
pub use self::session::{LOCKS_MAX, Session};
pub use self::space::{Join, LeaveError, Manager, Task};
