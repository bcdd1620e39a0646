//! The classic interface of lock managers: calls with flags, lock ids, statuses, and one queue of notices for each owner.
//!
//! It is for programs that were written for such a manager, and for those who serve them. New programs take
//! [`DlmLock`](crate::DlmLock), whose requests are futures and whose guards let go by themselves.
//!
//! ```text
//! Manager     the lockspaces of one node
//!  Lockspace  names that mean something to those who have joined it, and the orphans of owners that are gone
//!   Session   one owner, such as a process: its locks, and its queue of notices
//! ```
//!
//! **Two phases.** [`Session::lock`] checks its arguments, and answers at once with the id of the lock. Its outcome is a
//! [`Completion`] in the queue: one for each call. [`Session::unlock`] says that it is done in the same way, since the lock is
//! free then, whatever the network does.
//!
//! **States.** A lock is *asking*, *held*, *converting* or *over*. While it asks or converts, another call on it is refused
//! ([`CallError::Busy`]), except for those that cancel or force. They withdraw the request, and what became of it by then is the
//! outcome: granted or cancelled, never both.
//!
//! **Notices.** A grant is queued before the first blocking notice about it. Of these at most one is queued for a lock, with the
//! strongest mode that anybody waits for. So an owner that does not read has a queue as long as its calls were many, and beyond
//! [`LOCKS_MAX`] its calls are refused.
//!
//! **Values** are read and written by the change of mode, with [`Flags::VALBLK`] only:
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
//! **Deadlocks.** Locks that name a [transaction](Call::transaction) are in no deadlock with each other for long: the youngest in it
//! is told [`Status::Deadlock`]. [`Flags::NODLCKWT`] and [`Flags::NODLCKBLK`] keep a lock out of that.
//!
//! **An owner that ends**, by whatever cause, loses its locks at once. What it held with [`Flags::PERSISTENT`] stays as an
//! *orphan*, which another owner of the same lockspace adopts ([`Flags::ORPHAN`]) or purges. Where it held PW or EX and used the
//! value, the value is doubtful from then on.
//!
//! ```
//! # use rm_dlm::doc::{block_on, domain};
//! use rm_dlm::Mode;
//! use rm_dlm::manager::{Call, Flags, Join, Manager, Notice, Status, Unlock};
//!
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
//! let manager = Manager::new(domain(), |task| drop(tokio::spawn(task)));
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
mod driver;
mod events;
mod incarnation;
mod lock;
mod machine;
mod notice;
mod session;
mod space;
mod transactions;
mod transfer;

pub use self::call::{Call, CallError, Callback, Flags, LockId, NAME_MAX, Unlock};
pub use self::census::Census;
pub use self::incarnation::JoinError;
pub use self::machine::Follows;
pub use self::notice::{Completion, GrantFlags, Notice, Status};
pub use self::session::{LOCKS_MAX, Session};
pub use self::space::{Join, LeaveError, Lockspace, Manager, Task};
