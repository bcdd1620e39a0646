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
//! - **No polling.** Changes are pushed. An idle role or group sends only lease renewals.
//! - **Any runtime.** The work runs on the client's background thread. All futures are cancel safe.
//!
//! # Locks
//!
//! | Name | Holder |
//! |---|---|
//! | `NAME` | The leader of a role |
//! | `NAME/@shard/N` | The owner of a shard |
//! | `NAME/@seat/N` | A member of a group |
//! | Other names that start with `NAME/@` | Announcements and watchers |

mod announcement;
mod error;
mod group;
mod member;
mod plan;
mod requests;
mod role;
mod shards;
mod tasks;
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
