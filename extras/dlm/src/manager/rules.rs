//! The choice between the two sets of rules that a manager can follow.

use crate::label::linux_label;

/// The rules for queuing, notices and value blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ManagerRules {
    /// The rules of [`DlmLock`](crate::DlmLock).
    Native,
    /// The rules of the Linux kernel's lock manager.
    Linux,
}

impl ManagerRules {
    /// Returns the label for the locks of `owner`.
    pub(super) fn label(self, owner: &str) -> String {
        match self {
            Self::Native => owner.into(),
            Self::Linux => linux_label(owner),
        }
    }
}
