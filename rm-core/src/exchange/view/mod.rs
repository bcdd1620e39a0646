//! Views, which list a cluster's members and assign a root to each resource by rendezvous hashing.
//!
//! A *view* is the list of the cluster's members in one epoch, as stored by the cluster
//! coordinator. From the view, every node independently computes the same root for a resource. The
//! root is the member with the largest hash of its own name and the resource's name (rendezvous
//! hashing, Thaler and Ravishankar 1998). A joining member therefore takes over only the resources
//! for which it has the largest hash. When a member leaves, only its own resources move. A member
//! that restarts under the same name gets its resources back.
//!
//! # Invariants
//!
//! * Members are sorted by name, and no two have the same name or the same registration.
//! * The resources of a member depend only on its name, its weight and whether it is leaving. Its
//!   registration distinguishes its incarnations, which never share ledgers.
//! * Each epoch has at most one view. Only the lease of a view without members can change.

use core::fmt;
use core::time::Duration;

use rm_process::escape_name;
use smallvec::SmallVec;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::id::{BadName, NodeId, ResourceKey, TypeId};
use crate::lease::{BadLease, LeaseTerms};

mod ancestors;
mod services;

pub use self::ancestors::{ANCESTORS_MAX, Ancestors};
pub use self::services::{Silence, SurveyVerdict};

/// Maximum number of members in a view.
pub const MEMBERS_MAX: usize = 64;
/// Maximum weight of a member. Each unit of weight costs one more hash per resource lookup.
pub const WEIGHT_MAX: u32 = 16;
/// Maximum length of a member's address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 255;

/// The ID of a cluster member that acts as a creditor. The ID is specific to one registration of
/// that member with the cluster coordinator.
///
/// A node that registers again starts with new ledgers and has a different ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct RootId {
    /// The node.
    pub node: NodeId,
    /// The registration number, which the cluster coordinator reuses only after it has lost its data.
    pub reg: u64,
}

/// The state of a member, which determines whether it may be the root of resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "the wire format encodes it")]
pub enum MemberState {
    /// The member may be the root of resources.
    #[default]
    Full,
    /// The node is handing over its resources before it exits.
    Leaving,
}

/// One member of a view.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct Member {
    /// The member's configured name, 1 to 255 bytes.
    pub name: Vec<u8>,
    /// The member's registration number.
    pub reg: u64,
    /// The address at which other nodes reach this node, such as `10.0.0.1:7600`.
    pub address: String,
    /// Whether the member may be the root of resources.
    pub state: MemberState,
    /// The member's relative share of the resources, from 1 to [`WEIGHT_MAX`].
    pub weight: u32,
}

impl Member {
    /// Returns the ID of this registration of the member.
    #[must_use]
    pub fn id(&self) -> RootId {
        RootId {
            node: NodeId::of_name(&self.name),
            reg: self.reg,
        }
    }

    /// Returns the member's rendezvous hash for a resource. The member with the largest hash is the
    /// root.
    fn bid(&self, type_id: TypeId, key: &ResourceKey) -> u64 {
        let bid = |step: u32| {
            let mut bytes: SmallVec<[u8; 128]> = SmallVec::new();
            bytes.extend_from_slice(&self.name);
            bytes.push(0);
            bytes.extend_from_slice(&step.to_le_bytes());
            bytes.extend_from_slice(&type_id.0.to_le_bytes());
            bytes.extend_from_slice(key.as_bytes());
            xxh3_64(&bytes)
        };
        (0..self.weight).map(bid).max().unwrap_or_default()
    }
}

/// The cluster's members in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct View {
    epoch: u32,
    /// The first epoch of the cluster.
    founded: u32,
    origin: Option<Origin>,
    ancestors: Box<Ancestors>,
    has_promises: bool,
    lease: LeaseTerms,
    members: Vec<Member>,
}

/// Identifies an unbroken sequence of views by its first view.
///
/// A view's origin tells one lock service from another, including one that was created under the
/// same name after the cluster coordinator or the data directory was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a store writes each field")]
pub struct Origin {
    /// The incarnation number of the process that wrote the first view.
    pub run: u64,
    /// The epoch of the first view.
    pub epoch: u32,
    /// If this cluster replaced earlier clusters, the longest lease duration of any of them.
    /// Otherwise zero.
    pub former_lease: Duration,
}

/// The reason why a view is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadView {
    /// A member's address is empty or too long.
    #[error("the address of member {member} has {bytes} bytes: use 1 to {ADDRESS_BYTES_MAX} bytes")]
    Address {
        /// The name of the member.
        member: String,
        /// The length of the address in bytes.
        bytes: usize,
    },
    /// The lease duration is invalid.
    #[error(transparent)]
    Lease(#[from] BadLease),
    /// A member's name is invalid.
    #[error("a member's name cannot be used: {0}")]
    Name(#[from] BadName),
    /// The view has too many members.
    #[error("the view has {count} members, and at most {MEMBERS_MAX} are possible")]
    TooMany {
        /// The number of members.
        count: usize,
    },
    /// Two members have the same name or the same registration.
    #[error("member {member} or another member has a duplicate name or registration")]
    Twice {
        /// The duplicate name. For a duplicate registration, this is the name of the view's first
        /// member.
        member: String,
    },
    /// A member's weight is out of range.
    #[error("member {member} has the weight {weight}: use a value from 1 to {WEIGHT_MAX}")]
    Weight {
        /// The name of the member.
        member: String,
        /// The invalid weight.
        weight: u32,
    },
}

impl View {
    /// Creates the view of `epoch`. The members may be in any order.
    ///
    /// # Errors
    ///
    /// Returns [`BadView`] if the lease or a member is invalid, or if there are too many or
    /// duplicate members.
    pub fn new(epoch: u32, lease: Duration, mut members: Vec<Member>) -> Result<Self, BadView> {
        if members.len() > MEMBERS_MAX {
            let count = members.len();
            return Err(BadView::TooMany { count });
        }
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let mut regs: Vec<_> = members.iter().map(|member| member.reg).collect();
        regs.sort_unstable();
        regs.dedup();
        let is_twice = members.windows(2).find(|pair| pair[0].name == pair[1].name);
        if is_twice.is_some() || regs.len() < members.len() {
            let second = is_twice.map_or(&members[0], |pair| &pair[1]);
            let member = escape_name(&second.name);
            return Err(BadView::Twice { member });
        }
        for member in &members {
            BadName::check(&member.name)?;
            let name = || escape_name(&member.name);
            if !(1..=WEIGHT_MAX).contains(&member.weight) {
                let (member, weight) = (name(), member.weight);
                return Err(BadView::Weight { member, weight });
            }
            if !(1..=ADDRESS_BYTES_MAX).contains(&member.address.len()) {
                let (member, bytes) = (name(), member.address.len());
                return Err(BadView::Address { member, bytes });
            }
        }
        let lease = LeaseTerms::new(lease)?;
        Ok(Self {
            epoch,
            founded: 0,
            origin: None,
            ancestors: Box::default(),
            has_promises: false,
            lease,
            members,
        })
    }

    /// Sets the epoch of the cluster's first view. If it is not set, earlier views are assumed to
    /// exist.
    #[must_use]
    pub const fn founded_in(mut self, founded: u32) -> Self {
        self.founded = founded;
        self
    }

    /// Replaces the cluster's lease terms.
    pub const fn with_lease(mut self, lease: LeaseTerms) -> Self {
        self.lease = lease;
        self
    }

    /// Sets or removes the view's origin, which identifies the cluster by its first view.
    #[must_use]
    pub const fn with_origin(mut self, origin: Option<Origin>) -> Self {
        self.origin = origin;
        self
    }

    /// Returns the view's origin, or `None` if the cluster was founded without one. Such a
    /// cluster never gets an origin, because an added origin could look like data loss.
    #[must_use]
    pub const fn origin(&self) -> Option<Origin> {
        self.origin
    }

    /// Sets the list of services that this view's service has replaced.
    #[must_use]
    pub fn with_ancestors(mut self, ancestors: Ancestors) -> Self {
        *self.ancestors = ancestors;
        self
    }

    /// Returns the services that this view's service has replaced.
    #[must_use]
    pub fn ancestors(&self) -> Ancestors {
        *self.ancestors
    }

    /// Sets whether the members of this view exchange membership promises.
    #[must_use]
    pub const fn with_promises(mut self, has_promises: bool) -> Self {
        self.has_promises = has_promises;
        self
    }

    /// Returns `true` if the members of this view extend each other's membership with promises.
    /// Only the cluster coordinator stores this setting, and it is not sent to clients.
    #[must_use]
    pub const fn has_promises(&self) -> bool {
        self.has_promises
    }

    /// Returns the first epoch of the cluster, or 0 if it is unknown.
    #[must_use]
    pub const fn founded(&self) -> u32 {
        self.founded
    }

    /// Returns `true` if this is the cluster's first view, so that no earlier loans can exist.
    #[must_use]
    pub const fn is_founding(&self) -> bool {
        self.founded == self.epoch
    }

    /// Returns the view's epoch, which increases with each view.
    #[must_use]
    pub const fn epoch(&self) -> u32 {
        self.epoch
    }

    /// Returns the cluster's lease terms.
    #[must_use]
    pub const fn lease(&self) -> LeaseTerms {
        self.lease
    }

    /// Returns all members, sorted by name.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the member with the given ID, if there is one.
    #[must_use]
    pub fn member(&self, id: RootId) -> Option<&Member> {
        self.members.iter().find(|member| member.id() == id)
    }

    /// Returns `true` if the view has a member with the given ID.
    #[must_use]
    pub fn has(&self, id: RootId) -> bool {
        self.member(id).is_some()
    }

    /// Returns the root of a resource, which is the member with the largest rendezvous hash among
    /// those that are not leaving. Ties go to the first member by name. Returns `None` if there is
    /// no such member.
    #[must_use]
    pub fn root(&self, type_id: TypeId, key: &ResourceKey) -> Option<&Member> {
        let mut best: Option<(u64, &Member)> = None;
        let full = |member: &&Member| member.state == MemberState::Full;
        if let [lone] = self.members.as_slice() {
            return Some(lone).filter(full);
        }
        for member in self.members.iter().filter(full) {
            let bid = member.bid(type_id, key);
            if best.is_none_or(|(most, _)| bid > most) {
                best = Some((bid, member));
            }
        }
        best.map(|(_, member)| member)
    }

    /// Returns the ID of the root of a resource.
    #[must_use]
    pub fn root_id(&self, type_id: TypeId, key: &ResourceKey) -> Option<RootId> {
        self.root(type_id, key).map(Member::id)
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "view {} of", self.epoch)?;
        for member in &self.members {
            write!(f, " {}#{}", escape_name(&member.name), member.reg)?;
            if member.state == MemberState::Leaving {
                write!(f, " (leaving)")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for RootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}#{}", self.node.0, self.reg)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(15);

    fn member(name: &str, reg: u64) -> Member {
        Member {
            name: name.into(),
            reg,
            address: "127.0.0.1:1".into(),
            state: MemberState::Full,
            weight: 1,
        }
    }

    fn view(members: Vec<Member>) -> View {
        View::new(1, LEASE, members).unwrap()
    }

    fn roots(view: &View) -> Vec<String> {
        let name = |index: u32| {
            let key = ResourceKey::new(format!("lock/{index}").as_bytes()).unwrap();
            escape_name(&view.root(TypeId(1), &key).unwrap().name)
        };
        (0..3_000).map(name).collect()
    }

    #[test]
    fn join_moves_resources_only_to_new_member() {
        let before = roots(&view(vec![member("a", 1), member("b", 2)]));
        let after = roots(&view(vec![member("a", 1), member("b", 2), member("c", 3)]));
        let moved = before.iter().zip(&after).filter(|(old, new)| old != new);
        let moved: Vec<_> = moved.map(|(_, new)| new.as_str()).collect();
        assert!(moved.iter().all(|&new| new == "c"));
        assert!((800..1_200).contains(&moved.len()), "{}", moved.len());
    }

    #[test]
    fn a_leaving_member_is_the_root_of_nothing_and_the_others_keep_theirs() {
        let before = roots(&view(vec![member("a", 1), member("b", 2), member("c", 3)]));
        let mut leaving = member("c", 3);
        leaving.state = MemberState::Leaving;
        let after = roots(&view(vec![member("a", 1), member("b", 2), leaving]));
        assert!(after.iter().all(|root| root != "c"));
        let kept = before.iter().zip(&after);
        assert!(
            kept.filter(|(old, _)| *old != "c")
                .all(|(old, new)| old == new)
        );
    }

    #[test]
    fn a_restarted_member_gets_its_resources_back() {
        let before = roots(&view(vec![member("a", 1), member("b", 2)]));
        let after = roots(&view(vec![member("b", 9), member("a", 1)]));
        assert_eq!(before, after);
    }

    #[test]
    fn member_with_weight_3_against_weight_1_gets_three_quarters() {
        let mut heavy = member("a", 1);
        heavy.weight = 3;
        let roots = roots(&view(vec![heavy, member("b", 2)]));
        let share = roots.iter().filter(|root| *root == "a").count();
        assert!((2_100..2_400).contains(&share), "{share}");
    }

    #[test]
    fn rendezvous_hash_matches_specification() {
        let mut bytes = b"node-1\0".to_vec();
        bytes.extend(0_u32.to_le_bytes());
        bytes.extend(7_u32.to_le_bytes());
        bytes.extend(b"volumes/42");
        let key = ResourceKey::new(b"volumes/42").unwrap();
        let bid = member("node-1", 1).bid(TypeId(7), &key);
        assert_eq!(bid, xxh3_64(&bytes));
    }

    #[test]
    fn duplicate_name_or_registration_is_rejected() {
        for pair in [
            [member("a", 1), member("a", 2)],
            [member("a", 1), member("b", 1)],
        ] {
            let bad = View::new(1, LEASE, pair.to_vec()).unwrap_err();
            assert!(matches!(bad, BadView::Twice { .. }), "{bad}");
        }
    }

    #[test]
    fn names_weights_addresses_and_numbers_have_limits() {
        let mut heavy = member("a", 1);
        heavy.weight = WEIGHT_MAX + 1;
        let mut nowhere = member("a", 1);
        nowhere.address.clear();
        let crowd = |index: u64| member(&format!("n{index}"), index);
        let crowd: Vec<_> = (0..=MEMBERS_MAX as u64).map(crowd).collect();
        for members in [vec![heavy], vec![nowhere], vec![member("", 1)], crowd] {
            assert!(View::new(1, LEASE, members).is_err());
        }
    }
}
