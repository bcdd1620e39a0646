//! The reasons why a node cannot become a member.

use core::time::Duration;

use thiserror::Error;

/// The text that begins each [`Refusal`] caused by a coordinator's loss of data. Clients receive
/// refusals as text, and recognize these by it.
pub const LOST_PAST: &str = "the coordinator lost its past";

/// The reason why a node can be no member, until somebody changes something.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The cluster has another lease.
    #[error(
        "this node has a lease of {ours:?}, and its cluster one of {cluster:?}: start the node with that (--lease {cluster:?}), or stop all nodes and found the cluster anew"
    )]
    OtherLease {
        /// The lease that this node is configured with.
        ours: Duration,
        /// The lease that the first view was written with.
        cluster: Duration,
    },
    /// The coordinator gave a registration that is not larger than an earlier one.
    #[error(
        "{LOST_PAST}: it gave this node the registration {got}, and had given {had} before; the node comes back by itself once the numbers are larger, or immediately if you restart it"
    )]
    WentBack {
        /// The number that it gave earlier.
        had: u64,
        /// The number that it gave now.
        got: u64,
    },
    /// The cluster was reset, and admits no members until the old leases have run down.
    #[error(
        "{LOST_PAST}: the cluster admits no members for {wait:.1?}, because clients may still hold locks under the old leases; it resumes by itself"
    )]
    Reset {
        /// The length of the wait.
        wait: Duration,
    },
}
