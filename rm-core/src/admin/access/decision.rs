//! The result of an access check: how much an identity may borrow, or why it is refused.

use core::fmt;

use thiserror::Error;

use super::action::{Access, Action, NeededRights};
use super::identity::Identity;
use crate::message::Blocker;

/// How much of a resource an identity may borrow.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a creditor must handle every variant"
)]
pub enum Allowance {
    /// The whole resource.
    Everything,
    /// Shared access only. Contains the reason why exclusive access is forbidden.
    Shares(Forbidden),
    /// No access. Contains the reason.
    Nothing(Forbidden),
}

impl Allowance {
    /// Derives the allowance from the decisions about writing and reading.
    pub(super) fn of(check: impl Fn(Action) -> Result<(), Forbidden>) -> Self {
        let Err(no_write) = check(Action::Write) else {
            return Self::Everything;
        };
        match check(Action::Read) {
            Ok(()) => Self::Shares(no_write),
            Err(no_read) => Self::Nothing(no_read),
        }
    }

    /// Checks whether this allowance permits `access`.
    ///
    /// # Errors
    ///
    /// Returns the reason why the access is forbidden.
    pub const fn check(&self, access: Access) -> Result<(), &Forbidden> {
        match (self, access) {
            (Self::Everything, _) | (Self::Shares(_), Access::Share) => Ok(()),
            (Self::Shares(why), Access::Exclusive) | (Self::Nothing(why), _) => Err(why),
        }
    }

    /// Returns the strongest permitted access, or `None` if no access is permitted.
    #[must_use]
    pub const fn most(&self) -> Option<Access> {
        match self {
            Self::Everything => Some(Access::Exclusive),
            Self::Shares(_) => Some(Access::Share),
            Self::Nothing(_) => None,
        }
    }
}

impl NeededRights {
    /// Checks these rights against the allowances for the resource and for intention locks on it.
    ///
    /// # Errors
    ///
    /// Returns the reason why a right is missing.
    pub fn check(
        self,
        whole: impl FnOnce() -> Allowance,
        intention: impl FnOnce() -> Allowance,
    ) -> Result<(), Forbidden> {
        if let Some(access) = self.whole {
            whole().check(access).map_err(Forbidden::clone)?;
        }
        if let Some(access) = self.intention {
            intention().check(access).map_err(Forbidden::clone)?;
        }
        Ok(())
    }
}

/// The reason for a denial: the caller's identity, the requested action and the deciding rule.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub struct Forbidden {
    /// The identity of the caller.
    pub identity: Identity,
    /// The requested action, or `None` if the caller tried to connect.
    pub action: Option<Action>,
    /// The 1-based number of the matching deny rule, or `None` if no rule allows the action.
    pub deny: Option<usize>,
}

impl Forbidden {
    /// Returns a human-readable description of the deciding rule.
    #[must_use]
    pub fn rule(&self) -> String {
        // This text is sent to debtors, and `RuleMatch` parses it. It must not change.
        match self.deny {
            Some(number) => format!("[[deny]] rule {number}"),
            None => "no [[allow]] rule".into(),
        }
    }

    /// Converts this access denial into a `Blocker`, which reports why a request was not granted.
    pub(crate) fn blocker(&self) -> Blocker {
        Blocker::rule(self.action(), &self.rule(), self.identity.as_str())
    }

    /// Returns the name of the requested action, or `connect` if the caller tried to connect.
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

/// The kind of match with the access rules that led to a denial.
///
/// A debtor receives only the text of [`Forbidden::rule`], as the label of a blocker. The creditor
/// may run another release, so that text is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RuleMatch {
    /// A deny rule matches the request.
    DenyRule,
    /// No allow rule matches the request.
    NoAllowRule,
}

impl RuleMatch {
    /// Parses a blocker's label. An unfamiliar label counts as the name of a deny rule, unless it
    /// starts with the word "no".
    pub(crate) fn from_label(label: &str) -> Self {
        if label.starts_with("no ") {
            Self::NoAllowRule
        } else {
            Self::DenyRule
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label_sent_for(deny: Option<usize>) -> String {
        let forbidden = Forbidden {
            identity: Identity::anonymous(),
            action: Some(Action::Write),
            deny,
        };
        forbidden.blocker().note.unwrap().label.clone()
    }

    #[test]
    fn labels_on_the_wire_do_not_change() {
        assert_eq!(label_sent_for(None), "no [[allow]] rule");
        assert_eq!(label_sent_for(Some(7)), "[[deny]] rule 7");
    }

    #[test]
    fn labels_identify_the_kind_of_match() {
        for (label, expected) in [
            ("no [[allow]] rule", RuleMatch::NoAllowRule),
            ("[[deny]] rule 7", RuleMatch::DenyRule),
            ("no future rule", RuleMatch::NoAllowRule),
            ("node rule", RuleMatch::DenyRule),
            ("", RuleMatch::DenyRule),
        ] {
            assert_eq!(RuleMatch::from_label(label), expected, "{label:?}");
        }
    }
}
