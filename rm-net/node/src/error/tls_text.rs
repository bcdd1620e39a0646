//! Rewrites the error messages of TLS libraries, which contain the debug form of their enums.
//!
//! The input is text, because `tonic` and `rustls` expose some causes in no other way.

/// Explanations of the variants whose names do not state the cause or the remedy.
const EXPLANATIONS: [(&str, &str); 8] = [
    (
        "CaUsedAsEndEntity",
        "it is a CA certificate, as 'openssl req -x509' creates by default: issue a certificate \
         with that CA, or add -addext basicConstraints=critical,CA:FALSE",
    ),
    (
        "EndEntityUsedAsCa",
        "its issuer is not a CA certificate: issue it with a CA",
    ),
    (
        "UnknownIssuer",
        "it is not signed by a trusted CA: specify the CA that signed it",
    ),
    (
        "BadSignature",
        "its signature does not match the trusted CA of that name: specify the CA that signed it",
    ),
    (
        "UnsupportedCertVersion",
        "it is not an X.509 version 3 certificate: issue it with a subject alternative name",
    ),
    (
        "UnknownCA",
        "the peer does not trust the CA that signed this side's certificate",
    ),
    (
        "BadCertificate",
        "the peer does not accept this side's certificate",
    ),
    (
        "InvalidContentType",
        "unknown (the peer may not be using TLS)",
    ),
];

/// Variants that only wrap a value.
const WRAPPERS: [&str; 5] = [
    "Other(",
    "OtherError(",
    "DnsName(",
    "IpAddress(",
    "UniformResourceIdentifier(",
];

/// Returns `text` with the wrappers removed, and with words in place of each variant's name.
pub(crate) fn in_plain_words(text: &str) -> String {
    let mut text = text.to_owned();
    for wrapper in WRAPPERS.into_iter().rev() {
        while let Some((before, rest)) = text.split_once(wrapper) {
            let (value, after) = rest.split_once(')').unwrap_or((rest, ""));
            text = [before, value.trim_matches('"'), after].concat();
        }
    }
    let mut plain = String::new();
    for part in text.split_inclusive([' ', ':', ',', '(', ')']) {
        let word = part.trim_end_matches([' ', ':', ',', '(', ')']);
        match EXPLANATIONS.iter().find(|(name, _)| *name == word) {
            Some((_, explanation)) => plain.push_str(explanation),
            None => plain.push_str(&split_variant(word)),
        }
        plain.push_str(&part[word.len()..]);
    }
    plain
}

/// Splits a name such as `NotValidYet` into lowercase words. Returns any other word unchanged.
fn split_variant(word: &str) -> String {
    let bytes = word.as_bytes();
    let starts_word =
        |at: usize| at > 0 && bytes[at].is_ascii_uppercase() && !bytes[at - 1].is_ascii_uppercase();
    let is_variant = bytes.first().is_some_and(u8::is_ascii_uppercase)
        && bytes.iter().all(u8::is_ascii_alphanumeric)
        && (0..bytes.len()).any(starts_word);
    if !is_variant {
        return word.into();
    }
    let mut words = String::new();
    for (at, letter) in word.char_indices() {
        if starts_word(at) {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}
