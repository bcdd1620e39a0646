//! The rules of the Linux kernel's lock manager, implemented with credit.
//!
//! The kernel keeps the queues of a resource on one node. Here they are ranges of the global request
//! order, and each node decides from the waiters that it knows of. Mutual exclusion depends only on
//! the credit, never on this module.
//!
//! | Module | Contents |
//! |---|---|
//! | `position` | The kernel's queues, as ranges of timestamps |
//! | `label` | The labels that other hosts interpret |
//! | `credit` | Requests for credit at a position, and tries that ignore transient blockers |
//! | `waiters` | Blocking notices and conversion deadlocks |
//! | `value` | Reading, writing and discarding value blocks |
//! | `names` | The state that this node's locks on one name share |
//! | `noqueue` | The time limit of `NOQUEUE` calls |
//! | `request` | The steps of one lock call |
//! | `driver` | The background task of one lock |

mod credit;
mod driver;
mod names;
mod noqueue;
mod position;
mod request;
mod value;
mod waiters;

pub(super) use self::driver::drive;
pub(super) use self::names::NameTable;
pub(super) use self::noqueue::UnansweredNames;
pub use self::position::is_conversion;
