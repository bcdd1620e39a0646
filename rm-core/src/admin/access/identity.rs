//! The identity of a connection's peer, as verified by the transport.
//!
//! A node chooses its own name, but its identity is verified. The identity is either the name in a
//! verified certificate or the user ID that the kernel reports for the peer of a Unix socket. All
//! other peers are [`anonymous`](Identity::anonymous).
//!
//! A certificate cannot carry a Unix identity, the anonymous identity or a wildcard, so a rule for
//! one kind of identity never matches another kind. An identity is always printable, because it is
//! written to logs and terminals without escaping.

use core::fmt;
use std::sync::Arc;

use thiserror::Error;

/// Maximum length of an identity, in bytes.
pub const IDENTITY_BYTES_MAX: usize = 255;

/// The name of a caller without an identity.
const ANONYMOUS: &str = "anonymous";

/// The identity of a process that connects to itself.
const OWN: &str = "own process";

/// Prefix of Unix socket identities.
pub(super) const UNIX: &str = "unix:";

/// A peer's identity: 1 to [`IDENTITY_BYTES_MAX`] bytes of printable text. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity(Arc<str>);

impl Identity {
    /// Returns the identity of an unauthenticated peer, which uses plain TCP or TLS without a
    /// client certificate.
    #[must_use]
    pub fn anonymous() -> Self {
        Self(ANONYMOUS.into())
    }

    /// Returns the identity of the local user `uid` on a Unix socket, such as `unix:uid=1000`.
    #[must_use]
    pub fn unix(uid: u32) -> Self {
        Self(format!("{UNIX}uid={uid}").into())
    }

    /// Returns the identity of a process that connects to itself. Access rules do not apply to it.
    #[must_use]
    pub fn own_process() -> Self {
        Self(OWN.into())
    }

    /// Creates an identity from the name in a verified certificate.
    ///
    /// # Errors
    ///
    /// Returns [`BadIdentity`] if the name is empty, too long, not printable, a wildcard, or
    /// reserved for peers without a certificate.
    pub fn certified(name: &str) -> Result<Self, BadIdentity> {
        match name {
            "" => Err(BadIdentity::Empty),
            _ if name.len() > IDENTITY_BYTES_MAX => Err(BadIdentity::TooLong { bytes: name.len() }),
            _ if name.chars().any(is_unprintable) => Err(BadIdentity::Unprintable),
            _ if name.contains('*') => Err(BadIdentity::Wildcard),
            ANONYMOUS | OWN => Err(BadIdentity::Reserved),
            _ if name.starts_with(UNIX) => Err(BadIdentity::Reserved),
            _ => Ok(Self(name.into())),
        }
    }

    /// Returns the identity as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `true` if this is the identity of the process itself.
    #[must_use]
    pub fn is_own_process(&self) -> bool {
        &*self.0 == OWN
    }

    /// Returns `true` if this is the identity of an unauthenticated peer.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        &*self.0 == ANONYMOUS
    }
}

impl Default for Identity {
    fn default() -> Self {
        Self::anonymous()
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.0)
    }
}

/// Returns `true` if `pattern`, which may start or end with `*`, matches the identity of some user
/// ID.
#[must_use]
pub fn can_match_unix_user(pattern: &str) -> bool {
    let matches = |identity: &str| match (pattern.strip_suffix('*'), pattern.strip_prefix('*')) {
        (Some(start), _) => identity.starts_with(start),
        (None, Some(end)) => identity.ends_with(end),
        (None, None) => identity == pattern,
    };

    // Three candidates are enough: 0, the pattern's trailing digits, and those digits preceded
    // by 1. If any user ID matches, one of these does.
    let text = pattern.trim_end_matches('*');
    let digits = &text[text.trim_end_matches(|c: char| c.is_ascii_digit()).len()..];
    let candidates = ["0".into(), digits.into(), format!("1{digits}")];
    let mut uids = candidates
        .iter()
        .filter_map(|uid: &String| uid.parse().ok());
    uids.any(|uid| matches(Identity::unix(uid).as_str()))
}

/// Returns `true` for control characters, bidirectional text controls, and whitespace other than a
/// space.
pub(crate) fn is_unprintable(c: char) -> bool {
    let turns =
        matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    c.is_control() || turns || (c.is_whitespace() && c != ' ')
}

/// The reason why the name in a certificate is not a valid identity.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadIdentity {
    /// The name in the certificate is empty.
    #[error(
        "the name in the certificate is empty: reissue it with a name of 1 to {IDENTITY_BYTES_MAX} bytes"
    )]
    Empty,
    /// The name in the certificate is too long.
    #[error(
        "the name in the certificate has {bytes} bytes: reissue it with a name of at most \
         {IDENTITY_BYTES_MAX} bytes"
    )]
    TooLong {
        /// The length of the name in bytes.
        bytes: usize,
    },
    /// The name contains unprintable characters, such as control characters.
    #[error(
        "the name in the certificate has characters that cannot be printed: reissue it with a \
     printable name"
    )]
    Unprintable,
    /// The name contains a wildcard, so it does not identify a single peer.
    #[error(
        "the name in the certificate is a wildcard, which does not identify a peer: reissue it \
     with an exact name"
    )]
    Wildcard,
    /// The name is reserved for peers without a certificate.
    #[error(
        "the name in the certificate is `{ANONYMOUS}` or `{OWN}` or starts with `{UNIX}`, \
         which is reserved for peers without a certificate: reissue it with another name"
    )]
    Reserved,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certified_name_has_1_to_255_printable_bytes() {
        assert_eq!(
            Identity::certified("spiffe://prod/web").unwrap().as_str(),
            "spiffe://prod/web"
        );
        assert!(Identity::certified(&"x".repeat(255)).is_ok());
        let bad = [
            ("", BadIdentity::Empty),
            (&"x".repeat(256), BadIdentity::TooLong { bytes: 256 }),
            ("web\n1", BadIdentity::Unprintable),
            ("web\u{202e}1", BadIdentity::Unprintable),
            ("*.example.com", BadIdentity::Wildcard),
        ];
        for (name, why) in bad {
            assert_eq!(Identity::certified(name), Err(why), "{name:?}");
        }
    }

    #[test]
    fn certificate_cannot_name_unix_or_anonymous_identity() {
        for name in ["anonymous", "unix:uid=0"] {
            assert_eq!(Identity::certified(name), Err(BadIdentity::Reserved));
        }
        assert_eq!(Identity::unix(1000).as_str(), "unix:uid=1000");
        assert!(Identity::default().is_anonymous());
    }
}
