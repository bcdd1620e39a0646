//! The actions that access rules allow or deny, and their targets.

use crate::id::{ResourceKey, TypeId};

/// The amount of a resource that a request or a loan takes, as rules see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "types say which of the two, and rules go by it"
)]
pub enum Access {
    /// It keeps nobody out who asks for the same: to read.
    Share,
    /// It does: to write.
    Exclusive,
}

/// An operation that can be allowed or denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Action {
    /// Borrow what shuts nobody out who does the same ([`Access::Share`]).
    Read,
    /// Borrow anything. It includes `Read`.
    Write,
    /// Ask what there is, who holds it and who waits.
    Inspect,
    /// Give orders: release by force, drain.
    Operate,
    /// Be another member of the cluster.
    Member,
}

impl Action {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Read,
        Self::Write,
        Self::Inspect,
        Self::Operate,
        Self::Member,
    ];

    /// The name of the action in rules.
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

    /// Returns whether a rule that allows `self` allows `asked`.
    pub(super) fn gives(self, asked: Self) -> bool {
        self == asked || (self == Self::Write && asked == Self::Read)
    }

    /// Returns whether a rule that denies `self` denies `asked`: who may not read may not write.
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

/// The object of an action: the node itself, or one resource.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_enums, reason = "there is nothing else")]
pub enum Target<'a> {
    /// The node as a whole.
    Node,
    /// One resource.
    Resource(TypeId, &'a ResourceKey),
}
