//! Leader election, group membership and sharding, built on read-write locks.
//!
//! | Task | Start with |
//! |---|---|
//! | Elect a leader | [`Role::campaign`] |
//! | Find the leader | [`Role::watch`] |
//! | List the live members of a service | [`Group::watch`] |
//! | Divide shards among the members | [`Group::join`] |
//!
//! # Guarantees
//!
//! - **One owner.** A [`Term`] is the write guard of one lock, and has that lock's fencing token.
//!   A wrong list of members can delay a shard, but cannot give it two owners.
//! - **Changes are pushed.** An idle group, and a role whose leader has campaigned, send only lease
//!   renewals.
//! - **Any runtime.** The work runs on the client's background thread. All futures are cancel safe.
//!
//! # Locks
//!
//! | Name | Holder |
//! |---|---|
//! | `NAME` | The leader of a role |
//! | `NAME/@shard/N` | The owner of a shard |
//! | `NAME/@seat/N` | A member of a group |
//! | `NAME/@shards`, a semaphore | The members that have shards, which must agree on their number |
//! | Other names that start with `NAME/@` | Announcements and watchers |

pub(crate) mod announcement;
pub(crate) mod error;
mod group;
mod leaders;
mod member;
pub(crate) mod names;
mod plan;
mod requests;
mod role;
mod shards;
pub(crate) mod tasks;
mod term;
mod view;
mod watch;

pub use self::announcement::Peer;
pub use self::error::RoleError;
pub use self::group::Group;
pub use self::member::Member;
pub use self::role::Role;
pub use self::shards::MemberStatus;
pub use self::term::{Shard, Term};
pub use self::watch::{Observed, Watch};
