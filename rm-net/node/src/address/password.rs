//! Masks the credentials in text that was given as an address.
//!
//! No valid address has credentials, and the masked text is invalid too. Text is therefore masked
//! where it enters the program, before it is stored or split at commas. No later message, log line
//! or `Debug` output can then show a password.

/// The replacement for the credentials.
const MASK: &str = "***";
/// The query parameter in which other services accept a password.
const PARAMETER: &str = "password=";

/// Returns an address or a comma-separated list of addresses, with any credentials masked.
///
/// A password can contain any character, so everything between the first scheme and the last `@` is
/// masked. In a list, that includes the addresses in between.
#[must_use]
pub fn mask_password(text: &str) -> String {
    if !text.split(',').any(has_credentials) {
        return text.into();
    }
    let parameter_end = text
        .to_ascii_lowercase()
        .find(PARAMETER)
        .map(|at| at + PARAMETER.len());
    let start = &text[..text.len() - without_scheme(without_label(text)).len()];
    match (text.rfind('@'), parameter_end) {
        (Some(at), None) => format!("{start}{MASK}{}", &text[at..]),
        (Some(at), Some(end)) if at < end => format!("{start}{MASK}{}{MASK}", &text[at..end]),
        (Some(_), Some(_)) => format!("{start}{MASK}@{MASK}"),
        (None, Some(end)) => format!("{}{MASK}", &text[..end]),
        (None, None) => text.into(),
    }
}

/// Returns `true` if one address has credentials.
pub(super) fn has_credentials(address: &str) -> bool {
    let Some(path) = without_label(address.trim()).strip_prefix(super::UNIX) else {
        return address.contains('@') || address.to_ascii_lowercase().contains(PARAMETER);
    };
    // A socket path can contain `@`. Only the URL form `unix://USER:PASSWORD@/PATH` is not a path.
    let authority = path
        .strip_prefix("//")
        .filter(|rest| !rest.starts_with('/'));
    let user = authority.and_then(|rest| rest.rsplit_once('@'));
    user.is_some_and(|(user, _)| user.contains(':') || user == MASK)
}

/// Skips labels such as `etcd=` and `--object-servers=n2=`.
fn without_label(text: &str) -> &str {
    let mut rest = text;
    while let Some((label, after)) = rest.split_once('=')
        && is_word(label)
        && after.contains(':')
    {
        rest = after;
    }
    rest
}

fn without_scheme(text: &str) -> &str {
    let parts = text.split_once("://").filter(|(scheme, _)| is_word(scheme));
    parts.map_or(text, |(_, rest)| rest)
}

fn is_word(text: &str) -> bool {
    text.trim()
        .chars()
        .all(|c| c.is_alphanumeric() || "+-._".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Address;

    #[test]
    fn credentials_are_masked_and_the_address_stays_invalid() {
        for (text, masked) in [
            ("app:secret@host:1", "***@host:1"),
            ("rm://secret@host:1", "rm://***@host:1"),
            ("rm://app:s@e,c/r:e=t://@host:1", "rm://***@host:1"),
            ("app:12,secret@host:1", "***@host:1"),
            (
                "etcd=http://a:secret@x:1,http://a:secret@y:1",
                "etcd=http://***@y:1",
            ),
            ("unix:/run/a,app:secret@host:1", "***@host:1"),
            ("unix://app:secret@/run/a", "unix://***@/run/a"),
            ("rm://host:1?Password=sec,ret", "rm://host:1?Password=***"),
            ("rm://host:1?password=sec@ret", "rm://***@***"),
            ("a:secret@host:1?password=secret", "***@host:1?password=***"),
        ] {
            assert_eq!(mask_password(text), masked);
            assert_eq!(mask_password(masked), masked);
            assert!(masked.parse::<Address>().is_err(), "{masked}");
        }
    }

    #[test]
    fn text_without_credentials_is_unchanged() {
        for text in [
            "",
            "a:1, [::1]:2",
            "a:1,unix:@rm",
            "unix:/run/user@1000/a:b@c,a:1",
            "unix:///run/a:b@c",
            "n2=unix:@rm",
            "etcd=https://a:1",
        ] {
            assert_eq!(mask_password(text), text);
        }
    }
}
