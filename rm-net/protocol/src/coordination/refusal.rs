//! The reasons why a node cannot become a member.

use core::time::Duration;

use thiserror::Error;

/// The prefix of [`Refusal`] messages that report data loss at the cluster coordinator. Clients
/// receive refusals as text and recognize these refusals by the prefix.
pub const LOST_PAST: &str = "the coordinator lost its past";

/// The reason why a node cannot become a member.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The cluster uses a different lease duration.
    #[error(
        "this node has a lease of {ours:?}, but its cluster has a lease of {cluster:?}: \
         start the node with the cluster's lease (--lease {cluster:?}), or stop all members \
         and run 'rmd --lease {ours:?} --change-lease' with this server's settings"
    )]
    OtherLease {
        /// The lease that this node is configured with.
        ours: Duration,
        /// The lease stored in the cluster's view.
        cluster: Duration,
    },
    /// The cluster coordinator assigned a registration number that this process has had before.
    #[error(
        "{LOST_PAST}: it gave this node the registration {got} a second time; the node \
         registers again automatically"
    )]
    WentBack {
        /// The earlier registration number.
        had: u64,
        /// The new registration number.
        got: u64,
    },
    /// Members that cannot reach the cluster coordinator may still be running on promises.
    #[error(
        "the coordinator shows no running member of this cluster, but members that use \
         --member-promises can grant locks without it: if the cluster is new or all its \
         earlier members have stopped, run 'rmd --confirm-stopped' with this server's settings"
    )]
    NeedsConfirmation,
    /// The node needs a confirmation, and cannot use the stored one.
    #[error(
        "the confirmation that the earlier members have stopped has expired, or its age is \
         unknown because etcd restarted or changed its leader, or the clocks disagree: if the \
         members are still stopped, run 'rmd --confirm-stopped' again while this server is waiting"
    )]
    StaleConfirmation,
    /// The node founds the cluster only after the leases of a lost cluster would have expired.
    #[error(
        "the coordinator has no record of this cluster: this server waits for up to {wait:.0?} in \
         case clients still hold locks, and then creates the cluster; for a throwaway cluster, \
         pass --wait-if-empty=false"
    )]
    Founding {
        /// The longest possible wait.
        wait: Duration,
    },
    /// A member with this node's name has failed, and the other members serve its resources.
    #[error(
        "this server is on probation because it crashed or became unreachable (failures in a row: \
         {failures}): the other members serve its locks, and it joins automatically after it has \
         run for {length:.1?}"
    )]
    Probation {
        /// The number of failures in a row.
        failures: u32,
        /// How long the node must run before it joins.
        length: Duration,
    },
    /// No member has reached the node.
    #[error(
        "no member has reached this server at {address}: check --advertise, the firewall, the TLS \
         settings and the access rules, also on the running members, which may be the unreachable \
         ones; the server joins as soon as a member can connect to it"
    )]
    Unreached {
        /// The node's advertised address.
        address: String,
    },
    /// The coordinator does not have the node's cluster, but that cluster is still running.
    #[error(
        "the coordinator has no current record of this server's cluster, but other members of \
         that cluster are running: check that --coordinator, --cluster and --etcd-prefix lead to \
         the same etcd keys as on those members; to join another cluster, use an empty data \
         directory"
    )]
    OtherCoordinator,
    /// The cluster was reset and admits no members until the old leases have expired.
    #[error(
        "{LOST_PAST}: the cluster admits no members for {wait:.1?}, because clients may \
         still hold locks under the old leases; it resumes automatically"
    )]
    Reset {
        /// How long the cluster admits no members.
        wait: Duration,
    },
}
