//! The quoting of words in the commands that the programs suggest.

use super::output::is_invisible;

/// Quotes a word for a shell, preserving its exact bytes. Unprintable bytes use the `$'...'` syntax
/// of `bash`, `zsh` and POSIX 2024.
pub(crate) fn shell_quoted(word: &[u8]) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-:@%+=,".contains(c);
    match std::str::from_utf8(word) {
        Ok(text) if !text.is_empty() && text.chars().all(is_plain) => text.into(),
        Ok(text) if !text.chars().any(needs_escape) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => format!("$'{}'", shell_escapes(word)),
    }
}

/// Returns `true` if `character` may not survive copying. For example, a browser can copy a
/// no-break space as a space.
const fn needs_escape(character: char) -> bool {
    is_invisible(character) || (character.is_whitespace() && character != ' ')
}

/// Escapes `name` for use inside `$'...'`.
fn shell_escapes(name: &[u8]) -> String {
    // Always write three digits, so that a following digit is not read as part of the escape.
    let octal = |byte: &u8| format!("\\{byte:03o}");

    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\'' | '\\' => text.extend(['\\', character]),
                _ if needs_escape(character) => {
                    text.extend(character.to_string().as_bytes().iter().map(octal));
                }
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(octal));
    }
    text
}
