//! The labels that tell other hosts how a lock or request behaves.
//!
//! These strings are part of the protocol between hosts, so they must never change. Only this module
//! creates and parses them.

/// The end of every label that the Linux rules give a meaning.
const SUFFIX: &str = " (libdlm)";

/// The label of [transient](LabelKind::Transient) requests and holds.
pub(super) const TRANSIENT: &str = "check (libdlm)";

/// The meaning of a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::manager) enum LabelKind {
    /// A lock or request that follows the Linux rules. Such a request reports the mode that it asks
    /// for, whereas other conversions report the mode of their hold.
    Linux,
    /// A request or hold that follows the Linux rules, and ends by itself within moments.
    Transient,
    /// Any other lock or request.
    Other,
}

impl LabelKind {
    pub(in crate::manager) fn of(label: &str) -> Self {
        if label == TRANSIENT {
            Self::Transient
        } else if label.ends_with(SUFFIX) {
            Self::Linux
        } else {
            Self::Other
        }
    }

    pub(in crate::manager) const fn follows_linux_rules(self) -> bool {
        match self {
            Self::Linux | Self::Transient => true,
            Self::Other => false,
        }
    }
}

/// Returns the label for the locks and requests of `owner`, which follows the Linux rules.
pub(in crate::manager) fn linux_label(owner: &str) -> String {
    format!("{owner}{SUFFIX}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_those_of_released_agents() {
        assert_eq!(linux_label("process 7"), "process 7 (libdlm)");
        assert_eq!(TRANSIENT, "check (libdlm)");
    }

    #[test]
    fn only_exact_strings_have_a_meaning() {
        for (label, kind) in [
            ("process 7 (libdlm)", LabelKind::Linux),
            ("lockspace member (libdlm)", LabelKind::Linux),
            ("a check (libdlm)", LabelKind::Linux),
            ("check (libdlm)", LabelKind::Transient),
            ("check", LabelKind::Other),
            ("(libdlm)", LabelKind::Other),
            ("process 7 (libdlm) ", LabelKind::Other),
            ("", LabelKind::Other),
        ] {
            assert_eq!(LabelKind::of(label), kind, "{label:?}");
            assert_eq!(kind.follows_linux_rules(), label.ends_with(" (libdlm)"));
        }
    }
}
