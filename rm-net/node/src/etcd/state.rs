//! The membership state that a cluster coordinator publishes to its node.

use std::sync::Arc;

use rm_core::time::Time;
use rm_core::view::{Member, View};
use rm_protocol::coordination::SeenView;

use super::CoordinatorError;

/// The current membership state of a node.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct State {
    /// The view with the highest epoch seen so far.
    pub view: Option<Arc<View>>,
    /// The summary of `view` that a member records in its data directory.
    pub seen: Option<SeenView>,
    /// The first view of the cluster, if this node saw it. A member that adopts this view knows
    /// that there were no earlier members, and therefore no outstanding loans.
    pub founding: Option<Arc<View>>,
    /// The time until which this node's membership is valid (exclusive), according to the
    /// [`BootClock`](crate::sys::clock::BootClock). `None` if the node is not a member.
    ///
    /// Check this time before each use, because there is no notification when it passes.
    pub good_until: Option<Time>,
    /// Whether the coordinator can be reached.
    pub connected: bool,
    /// This node's registration number. If the number changes, the loan records that the node kept
    /// under the previous registration are invalid.
    pub reg: Option<u64>,
    /// Whether the node has left the cluster permanently.
    pub has_left: bool,
    /// The registration number of another member that has the same name. This node cannot join
    /// until that registration ends.
    pub waits_for: Option<u64>,
    /// The most recent error, or `None` once it has been resolved.
    pub problem: Option<Arc<CoordinatorError>>,
    /// Whether the members of `view` exchange promises.
    pub has_promises: bool,
    /// The members to ask for their views before this node may reset the cluster.
    pub(crate) former_members: Vec<String>,
    /// The nodes that join once this member has reached them.
    pub(crate) unreached: Vec<Member>,
    /// The address under which this node registers.
    pub(super) address: String,
}

impl State {
    /// Returns `true` if the membership is valid at `now`.
    #[must_use]
    pub fn is_good(&self, now: Time) -> bool {
        self.good_until.is_some_and(|until| now < until)
    }
}
