//! A scanner that finds the module declarations and the crate-internal paths in a Rust file.
//!
//! Comments, literals and items under `#[cfg(test)]` are skipped.

/// A module path relative to the crate root, or the path of an item in such a module.
pub(super) type ItemPath = Vec<String>;

/// The result of scanning one file.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// The modules that the file declares with `mod name;`.
    pub(super) children: Vec<String>,
    /// Every path that starts with `crate`, `super` or `self`, made absolute.
    pub(super) paths: Vec<ItemPath>,
    /// The names that top-level `use` declarations bind, with their absolute paths.
    pub(super) bindings: Vec<(String, ItemPath)>,
}

impl Source {
    /// Scans the text of the file that defines `module`.
    pub(super) fn scan(text: &str, module: &[String]) -> Self {
        let tokens = tokens(text);
        let mut rest = &tokens[..];
        let mut source = Self::default();
        // One entry per unclosed brace. If the brace opens an inline module, the entry holds its
        // name.
        let mut scopes: Vec<Option<&str>> = Vec::new();
        while let [first, after @ ..] = rest {
            rest = match rest {
                ["#", "[", "cfg", "(", "test", ")", ..]
                | ["#", "[", "cfg", "(", "all", "(", "test", ..] => skip_item(rest),
                // A visibility such as `pub(in crate::a)` imports nothing.
                ["pub", "(", ..] => skip_group(after),
                ["mod", name, ";", after @ ..] => {
                    source.children.push((*name).to_owned());
                    after
                }
                ["mod", name, "{", after @ ..] => {
                    scopes.push(Some(name));
                    after
                }
                ["use", "crate" | "self" | "super", "::", ..]
                | ["crate" | "self" | "super", "::", ..] => {
                    let inline = scopes.iter().flatten().map(|name| (*name).to_owned());
                    let here = module.iter().cloned().chain(inline).collect();
                    let is_use = *first == "use";
                    let mut leaves = Vec::new();
                    let after = tree(if is_use { after } else { rest }, here, &mut leaves);
                    source
                        .paths
                        .extend(leaves.iter().map(|leaf| leaf.1.clone()));
                    if is_use && scopes.is_empty() {
                        source.bindings.extend(leaves);
                    }
                    after
                }
                ["{", ..] => {
                    scopes.push(None);
                    after
                }
                ["}", ..] => {
                    scopes.pop();
                    after
                }
                _ => after,
            };
        }
        source
    }
}

/// Reads a path or a `use` tree relative to `path`, and returns the remaining tokens. Each leaf is
/// recorded with the name that it binds.
fn tree<'a>(
    mut rest: &'a [&'a str],
    mut path: ItemPath,
    leaves: &mut Vec<(String, ItemPath)>,
) -> &'a [&'a str] {
    while let [segment, after @ ..] = rest {
        match *segment {
            "{" => {
                rest = after;
                while let [next, after @ ..] = rest {
                    rest = match *next {
                        "}" => return after,
                        "," | "::" => after,
                        _ => tree(rest, path.clone(), leaves),
                    };
                }
                return rest;
            }
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            "self" => {}
            name => path.push(name.to_owned()),
        }
        rest = after;
        match rest {
            ["::", next, ..] if *next != "<" => rest = &rest[1..],
            _ => break,
        }
    }
    let name = match rest {
        ["as", alias, after @ ..] => {
            rest = after;
            (*alias).to_owned()
        }
        _ => path.last().cloned().unwrap_or_default(),
    };
    leaves.push((name, path));
    rest
}

/// Skips one token, or a whole group if the token opens one.
fn skip_group<'a>(tokens: &'a [&'a str]) -> &'a [&'a str] {
    let mut depth = 0_usize;
    for (at, token) in tokens.iter().enumerate() {
        match *token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            return &tokens[at + 1..];
        }
    }
    &[]
}

/// Skips an item, a statement or a field, including its attributes.
fn skip_item<'a>(mut rest: &'a [&'a str]) -> &'a [&'a str] {
    // A comma ends a field, but not the generic parameters of an item.
    let mut is_item = false;
    while let [token, after @ ..] = rest {
        match *token {
            "}" | ")" => break,
            ";" => return after,
            "," if !is_item => return after,
            "{" => return skip_group(rest),
            "enum" | "fn" | "impl" | "struct" | "trait" | "type" => is_item = true,
            _ => {}
        }
        rest = skip_group(rest);
    }
    rest
}

/// Splits source text into words, `::` and single characters, without comments and literals.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        let Some(first) = text.chars().next() else {
            return tokens;
        };
        if let Some(rest) = skip_comment(text).or_else(|| skip_literal(text)) {
            text = rest;
            continue;
        }
        let is_separator = |it: char| !it.is_alphanumeric() && it != '_';
        let length = match text.find(is_separator) {
            Some(0) if text.starts_with("::") => 2,
            Some(0) => first.len_utf8(),
            end => end.unwrap_or(text.len()),
        };
        let (token, rest) = text.split_at(length);
        tokens.push(token);
        text = rest;
    }
}

fn skip_comment(text: &str) -> Option<&str> {
    let end = match text.get(..2)? {
        "//" => "\n",
        "/*" => "*/",
        _ => return None,
    };
    Some(text.split_once(end).map_or("", |(_, rest)| rest))
}

/// Skips the string or character literal at the start of `text`, if there is one.
fn skip_literal(text: &str) -> Option<&str> {
    let unprefixed = text.strip_prefix(['b', 'c']).unwrap_or(text);
    if let Some(raw) = unprefixed.strip_prefix('r') {
        let body = raw.trim_start_matches('#');
        let end = format!("\"{}", &raw[..raw.len() - body.len()]);
        return Some(body.strip_prefix('"')?.split_once(&end)?.1);
    }
    let mut chars = text.chars();
    let quote = chars.next().filter(|it| matches!(it, '"' | '\''))?;
    let is_lifetime = quote == '\'' && !text[1..].starts_with('\\') && text.chars().nth(2)? != '\'';
    if is_lifetime {
        return None;
    }
    loop {
        match chars.next()? {
            '\\' => drop(chars.next()),
            next if next == quote => return Some(chars.as_str()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(text: &str) -> Vec<String> {
        let source = Source::scan(text, &["a".into(), "b".into()]);
        source.paths.iter().map(|path| path.join("::")).collect()
    }

    #[test]
    fn use_trees_and_inline_paths_are_made_absolute() {
        let text = "use super::{c::{self, D as E}, f};\n\
            fn g<'a>(x: &'a crate::h::I) { super::super::j::k::<u8>('\"'); }\n\
            mod inline { use super::L; }";
        let expected = ["a::c", "a::c::D", "a::f", "h::I", "j::k", "a::b::L"];
        assert_eq!(paths(text), expected);
    }

    #[test]
    fn comments_literals_visibilities_and_tests_are_ignored() {
        let text = r##"
            /// [`crate::a`]
            pub(in crate::b) const C: [&str; 2] = ["\" crate::c", r#"" crate::d"#]; /* crate::e */
            #[cfg(test)]
            use crate::f;
            #[cfg(all(test, unix))]
            mod tests { use crate::g; fn h() { let _ = '}'; crate::i(); } }
            struct J { #[cfg(test)] k: crate::K, l: crate::Kept }
        "##;
        assert_eq!(paths(text), ["Kept"]);
    }
}
