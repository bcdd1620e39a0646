//! The labels that tell other hosts how a lock or request behaves.
//!
//! These strings are part of the protocol between hosts, so they must never change. Only this module
//! creates and parses them.

/// The end of every label that the Linux rules give a meaning.
const SUFFIX: &str = " (libdlm)";

/// The label of [transient](LabelKind::Transient) requests and holds.
pub(crate) const TRANSIENT: &str = "check (libdlm)";

/// The start of the label that each lockspace member attaches to its request for the `NAME/hosts`
/// lock. The label shows that the node keeps the lock in EX mode while it is the only member.
pub(crate) const MEMBER: &str = "lockspace member";

/// The meaning of a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LabelKind {
    /// A lock or request that follows the Linux rules. Such a request reports the mode that it asks
    /// for, whereas other conversions report the mode of their hold.
    Linux,
    /// A request or hold that follows the Linux rules, and ends by itself within moments.
    Transient,
    /// Any other lock or request.
    Other,
}

impl LabelKind {
    pub(crate) fn of(label: &str) -> Self {
        if label == TRANSIENT {
            Self::Transient
        } else if label.ends_with(SUFFIX) {
            Self::Linux
        } else {
            Self::Other
        }
    }

    pub(crate) const fn follows_linux_rules(self) -> bool {
        match self {
            Self::Linux | Self::Transient => true,
            Self::Other => false,
        }
    }
}

/// Returns the label for the locks and requests of `owner`, which follows the Linux rules.
pub(crate) fn linux_label(owner: &str) -> String {
    format!("{owner}{SUFFIX}")
}

/// Returns `true` if `label` has a meaning on the six-mode lock `key`. Only managers interpret
/// labels, so the lock must belong to a lockspace.
pub(crate) fn is_reserved(key: &[u8], label: &str) -> bool {
    let is_linux = LabelKind::of(label).follows_linux_rules();
    let is_member = label.starts_with(MEMBER);
    if !is_linux && !is_member {
        return false;
    }

    let mut parts = key.splitn(3, |byte| *byte == b'/').skip(1);
    match (parts.next(), parts.next()) {
        (Some(b"hosts"), None) => true,
        // `NAME/INCARNATION/LOCK` and `NAME/INCARNATION.users/LOCK`
        (Some(folder), Some(_)) => {
            let incarnation = folder.strip_suffix(b".users").unwrap_or(folder);
            is_linux && !incarnation.is_empty() && incarnation.iter().all(u8::is_ascii_hexdigit)
        }
        _ => false,
    }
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

    #[test]
    fn labels_are_reserved_only_on_the_locks_of_a_lockspace() {
        for (key, label, expected) in [
            ("space/1f/a/b", "job (libdlm)", true),
            ("space/1f.users/61", TRANSIENT, true),
            ("space/hosts", "job (libdlm)", true),
            ("space/hosts", "lockspace members", true),
            ("space/hosts", "job", false),
            ("space/1f/a", MEMBER, false),
            ("space/hosts/a", MEMBER, false),
            ("vg0/lv_home", TRANSIENT, false),
            ("vg0/snapshots/1", TRANSIENT, false),
            ("hosts", MEMBER, false),
        ] {
            assert_eq!(
                is_reserved(key.as_bytes(), label),
                expected,
                "{key}: {label}"
            );
        }
    }
}
