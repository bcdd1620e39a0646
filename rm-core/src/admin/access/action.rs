//! The actions that access rules allow or deny, and their targets.

use crate::id::{ResourceKey, TypeId};

/// The kind of access that a request or a loan needs, as access rules classify it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "resource types choose one of the two, and access rules depend on the choice"
)]
pub enum Access {
    /// Shared access, such as a read. Several requests can have shared access at the same time.
    Share,
    /// Exclusive access, such as a write. Requests for exclusive access conflict with each other.
    Exclusive,
}

/// The rights that an amount of credit needs. The two are independent: an identity may be allowed
/// to read a whole path, and to write only some of the paths below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "constructed by resource types")]
pub struct NeededRights {
    /// The access to the resource itself, which for a path includes all paths below it.
    pub whole: Option<Access>,
    /// The access to at least one path below the resource, which an intention lock needs.
    pub intention: Option<Access>,
}

impl From<Access> for NeededRights {
    fn from(access: Access) -> Self {
        Self {
            whole: Some(access),
            intention: None,
        }
    }
}

/// An operation that can be allowed or denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Action {
    /// Borrow credit for shared access ([`Access::Share`]).
    Read,
    /// Borrow any credit. Includes `Read`.
    Write,
    /// List resources, their holders and their waiters.
    Inspect,
    /// Issue operator commands, such as a forced release or a drain.
    Operate,
    /// Act as another member of the cluster.
    Member,
}

impl Action {
    /// All actions.
    pub const ALL: [Self; 5] = [
        Self::Read,
        Self::Write,
        Self::Inspect,
        Self::Operate,
        Self::Member,
    ];

    /// Returns the name of the action as it is written in rules.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Inspect => "inspect",
            Self::Operate => "operate",
            Self::Member => "member",
        }
    }

    /// Returns `true` if a rule that allows `self` also allows `asked`.
    pub(super) fn gives(self, asked: Self) -> bool {
        self == asked || (self == Self::Write && asked == Self::Read)
    }

    /// Returns `true` if a rule that denies `self` also denies `asked`. Denying reads also denies
    /// writes.
    pub(super) fn takes(self, asked: Self) -> bool {
        self == asked || (self == Self::Read && asked == Self::Write)
    }
}

impl From<Access> for Action {
    fn from(access: Access) -> Self {
        match access {
            Access::Share => Self::Read,
            Access::Exclusive => Self::Write,
        }
    }
}

/// The target of an action: the node itself, or one resource.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_enums, reason = "there are no other targets")]
pub enum Target<'a> {
    /// The node as a whole.
    Node,
    /// One resource.
    Resource(TypeId, &'a ResourceKey),
}
