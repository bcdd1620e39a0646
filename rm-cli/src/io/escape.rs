//! Backslash escapes, which let scripts pass arbitrary bytes in arguments, variables and lines of
//! text.

use std::fmt::Write as _;

use super::output::is_invisible;

/// Encodes `bytes` as one word of printable text. Spaces, backslashes, invisible characters,
/// invalid UTF-8 and the ASCII characters in `separators` become `\xNN`.
pub(crate) fn escape(bytes: &[u8], separators: &[char]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let push_hex = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            write!(text, "\\x{byte:02x}").expect("writing to a string cannot fail");
        }
    };
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c == '\\' || c.is_whitespace() || is_invisible(c) || separators.contains(&c) {
                push_hex(&mut text, c.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                text.push(c);
            }
        }
        push_hex(&mut text, chunk.invalid());
    }
    text
}

/// Decodes the output of [`escape`] or of [`readable`](super::output::readable).
pub(crate) fn unescape(mut text: &[u8]) -> Result<Vec<u8>, &'static str> {
    const INVALID: &str = r"invalid escape: use \xNN, \n, \r, \t or \\";
    let decode = |digits: [u8; 2]| hex::decode(digits).map_err(|_| INVALID);
    let mut bytes = Vec::with_capacity(text.len());
    loop {
        let (byte, rest) = match text {
            [] => return Ok(bytes),
            [b'\\', b'x', high, low, rest @ ..] => (decode([*high, *low])?[0], rest),
            [b'\\', b'n', rest @ ..] => (b'\n', rest),
            [b'\\', b'r', rest @ ..] => (b'\r', rest),
            [b'\\', b't', rest @ ..] => (b'\t', rest),
            [b'\\', byte @ (b'\\' | b'\'' | b'"'), rest @ ..] => (*byte, rest),
            [b'\\', ..] => return Err(INVALID),
            [byte, rest @ ..] => (*byte, rest),
        };
        bytes.push(byte);
        text = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::output::readable;

    #[test]
    fn printed_name_decodes_to_the_original() {
        let every_byte = Vec::from_iter(0..=u8::MAX);
        for name in [&every_byte[..], "ü\u{200c}'\\x41".as_bytes()] {
            assert_eq!(unescape(readable(name).as_bytes()).as_deref(), Ok(name));
        }
    }
}
