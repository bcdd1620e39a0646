//! Escaping of untrusted text, so that it cannot forge a log line or control a terminal.
//!
//! Every error message, log line and screen that shows another process's text uses these functions.
//! Structured fields keep the original text. The status page has the same rule in `page.js`.

/// Escapes each [invisible](is_invisible) character of a label, reason or message, for example as
/// `\n` or `\u{1b}`.
///
/// Backslashes are unchanged, so a message that contains escaped text can be escaped again.
#[must_use]
pub fn escape_text(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_invisible(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Escapes the backslashes, [invisible](is_invisible) characters and invalid UTF-8 of a name, as
/// `\\`, `\n`, `\r`, `\t` or `\xNN`.
///
/// Unlike [`escape_text`], this is reversible, so different names never have the same result.
#[must_use]
pub fn escape_name(name: &[u8]) -> String {
    let mut escaped = String::with_capacity(name.len());
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character == '\\' || is_invisible(character) {
                let mut buffer = [0; 4];
                let bytes = character.encode_utf8(&mut buffer).as_bytes();
                escaped.extend(bytes.escape_ascii().map(char::from));
            } else {
                escaped.push(character);
            }
        }
        escaped.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    escaped
}

/// Returns `true` if `character` is invisible or changes how other characters are displayed. This
/// covers control characters, line and paragraph separators, and format characters (Unicode
/// category Cf) such as bidirectional controls and zero-width joiners.
#[must_use]
pub const fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\0'..='\u{1f}'
            | '\u{7f}'..='\u{9f}'
            | '\u{ad}'
            | '\u{600}'..='\u{605}'
            | '\u{61c}'
            | '\u{6dd}'
            | '\u{70f}'
            | '\u{890}'..='\u{891}'
            | '\u{8e2}'
            | '\u{180e}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}'
            | '\u{fff9}'..='\u{fffb}'
            | '\u{110bd}'
            | '\u{110cd}'
            | '\u{13430}'..='\u{1343f}'
            | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d173}'..='\u{1d17a}'
            | '\u{e0001}'..='\u{e007f}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_add_a_line_or_control_a_terminal() {
        assert_eq!(escape_text("a\nb \u{1b}[2J"), r"a\nb \u{1b}[2J");
        assert_eq!(
            escape_text("a\u{202e}b\u{9b}\u{2028}"),
            r"a\u{202e}b\u{9b}\u{2028}"
        );
    }

    #[test]
    fn only_the_offending_character_is_escaped() {
        let persian = "نامه\u{200c}ها";
        assert_eq!(escape_text(persian), r"نامه\u{200c}ها");
        assert_eq!(escape_name(persian.as_bytes()), r"نامه\xe2\x80\x8cها");
        assert_eq!(escape_name(b"b\xc3\xbcro's\xff\n"), r"büro's\xff\n");
        assert_eq!(escape_text("हिन्दी \"it's\""), "हिन्दी \"it's\"");
    }

    #[test]
    fn different_names_stay_different() {
        assert_eq!(escape_name(b"a\xff"), r"a\xff");
        assert_eq!(escape_name(br"a\xff"), r"a\\xff");
    }

    #[test]
    fn escaped_text_is_not_escaped_twice() {
        for escaped in [escape_text("a\n\\"), escape_name(b"a\n\\\xff")] {
            assert_eq!(escape_text(&escaped), escaped);
        }
    }
}
