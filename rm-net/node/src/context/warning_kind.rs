//! The kinds of warnings that a server reports to operators.
//!
//! A warning crosses the wire as text, and its prefix identifies its kind. `rmctl` may be older or
//! newer than the server, so a prefix must never change.

pub(crate) const AWAITED: &str = "waiting for clients that have not claimed their locks from ";
pub(crate) const BROKEN_LINK: &str = "the link between ";
pub(crate) const CERTIFICATE_EXPIRY: &str = "the certificate ";
pub(crate) const CLIENT_CERTIFICATE_EXPIRY: &str = "the certificate of the client ";
pub(crate) const ETCD_SERVER_LOST: &str = "etcd runs without its server ";
pub(crate) const MEMBER_LOST: &str = "the cluster runs without its member ";
pub(crate) const REFUSED: &str = "a connection was refused: ";
pub(crate) const UNREACHED: &str = "cannot reach the joining server ";
pub(crate) const WRONG_CLOCK: &str = "the wall clock of ";

/// The subject of a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WarningKind {
    /// The server withholds locks until some clients have claimed them.
    AwaitedClients,
    /// The link between two members is broken.
    BrokenLink,
    /// A certificate that the server uses has expired or expires soon.
    CertificateExpiry,
    /// A client's certificate has expired or expires soon.
    ClientCertificateExpiry,
    /// An etcd endpoint fails while another endpoint works.
    EtcdServerLost,
    /// A member has left without a drain, and has been neither restarted nor replaced.
    MemberLost,
    /// A connection was refused.
    RefusedConnection,
    /// A node cannot join, because it does not answer at its advertised address.
    UnreachedCandidate,
    /// A node's wall clock is skewed.
    WrongClock,
    /// The warning has no known prefix, like most warnings about the cluster coordinator.
    Other,
}

impl WarningKind {
    /// Returns the kind of `warning`.
    #[must_use]
    pub fn of(warning: &str) -> Self {
        let prefixes = [
            (AWAITED, Self::AwaitedClients),
            (BROKEN_LINK, Self::BrokenLink),
            // This prefix starts with the next one, so it must come first.
            (CLIENT_CERTIFICATE_EXPIRY, Self::ClientCertificateExpiry),
            (CERTIFICATE_EXPIRY, Self::CertificateExpiry),
            (ETCD_SERVER_LOST, Self::EtcdServerLost),
            (MEMBER_LOST, Self::MemberLost),
            (REFUSED, Self::RefusedConnection),
            (UNREACHED, Self::UnreachedCandidate),
            (WRONG_CLOCK, Self::WrongClock),
        ];
        prefixes
            .into_iter()
            .find_map(|(prefix, kind)| warning.starts_with(prefix).then_some(kind))
            .unwrap_or(Self::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_those_of_earlier_releases() {
        for (prefix, released, kind) in [
            (
                AWAITED,
                "waiting for clients that have not claimed their locks from ",
                WarningKind::AwaitedClients,
            ),
            (BROKEN_LINK, "the link between ", WarningKind::BrokenLink),
            (
                CERTIFICATE_EXPIRY,
                "the certificate ",
                WarningKind::CertificateExpiry,
            ),
            (
                CLIENT_CERTIFICATE_EXPIRY,
                "the certificate of the client ",
                WarningKind::ClientCertificateExpiry,
            ),
            (
                ETCD_SERVER_LOST,
                "etcd runs without its server ",
                WarningKind::EtcdServerLost,
            ),
            (
                REFUSED,
                "a connection was refused: ",
                WarningKind::RefusedConnection,
            ),
            (WRONG_CLOCK, "the wall clock of ", WarningKind::WrongClock),
        ] {
            assert_eq!(prefix, released);
            assert_eq!(WarningKind::of(&format!("{released}n1")), kind);
        }
    }

    #[test]
    fn prefix_counts_only_at_the_start() {
        for warning in ["", "n1: the certificate has expired"] {
            assert_eq!(WarningKind::of(warning), WarningKind::Other);
        }
    }
}
