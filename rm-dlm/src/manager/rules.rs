//! The choice between the two sets of rules that a manager can follow.

/// The rules for queuing, notices and value blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ManagerRules {
    /// The rules of [`DlmLock`](crate::DlmLock).
    Native,
    /// The rules of the Linux kernel's lock manager.
    Linux,
}

/// The end of the label of every lock and request that follows the Linux rules. Such a request
/// reports the mode that it asks for, whereas other conversions report the mode of their hold.
pub(super) const LINUX_LABEL_SUFFIX: &str = " (libdlm)";

impl ManagerRules {
    /// Returns the label for the locks of `process`, which is 0 for a group.
    pub(super) fn label(self, process: u32) -> String {
        let suffix = match self {
            Self::Native => "",
            Self::Linux => LINUX_LABEL_SUFFIX,
        };
        match process {
            0 => format!("a group{suffix}"),
            process => format!("process {process}{suffix}"),
        }
    }
}
