//! The result of an access check: how much an identity may borrow, or why it is refused.

use core::fmt;

use thiserror::Error;

use super::action::{Access, Action};
use super::identity::Identity;
use crate::id::{Note, Party};
use crate::message::{Blocker, BlockerKind};

/// The amount of a resource that an identity may have.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a creditor must handle each")]
pub enum Allowance {
    /// All of it.
    Everything,
    /// Only shares, which shut nobody out; and the reason why no more.
    Shares(Forbidden),
    /// None; and why.
    Nothing(Forbidden),
}

impl Allowance {
    /// Checks whether so much may be had.
    ///
    /// # Errors
    /// Why not.
    pub const fn check(&self, access: Access) -> Result<(), &Forbidden> {
        match (self, access) {
            (Self::Everything, _) | (Self::Shares(_), Access::Share) => Ok(()),
            (Self::Shares(why), Access::Exclusive) | (Self::Nothing(why), _) => Err(why),
        }
    }

    /// The most that may be had; `None`: nothing.
    #[must_use]
    pub const fn most(&self) -> Option<Access> {
        match self {
            Self::Everything => Some(Access::Exclusive),
            Self::Shares(_) => Some(Access::Share),
            Self::Nothing(_) => None,
        }
    }
}

/// The explanation of a refusal: which rule forbids it, and whom it took the caller for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub struct Forbidden {
    /// The identity that asked.
    pub identity: Identity,
    /// The action that was asked for; `None`: to come in.
    pub action: Option<Action>,
    /// The deny rule that forbids it, from 1; `None`: no rule allows it.
    pub deny: Option<usize>,
}

impl Forbidden {
    /// The rule that it was, in words.
    #[must_use]
    pub fn rule(&self) -> String {
        match self.deny {
            Some(number) => format!("[[deny]] rule {number}"),
            None => "no [[allow]] rule".into(),
        }
    }

    /// The refusal as a blocker in the way of a request.
    pub(crate) fn blocker(&self) -> Blocker {
        Blocker {
            party: Party::default(),
            kind: BlockerKind::Rule,
            note: Some(Note::new(
                self.action(),
                &self.rule(),
                self.identity.as_str(),
            )),
            value: None,
        }
    }

    /// The action that was asked for, in words.
    #[must_use]
    pub fn action(&self) -> &'static str {
        self.action.map_or("connect", Action::name)
    }
}

impl fmt::Display for Forbidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { identity, deny, .. } = self;
        let (rule, action) = (self.rule(), self.action());
        match deny {
            Some(_) => write!(f, "{rule} forbids {identity} to {action}"),
            None => write!(f, "{rule} lets {identity} {action}"),
        }
    }
}
