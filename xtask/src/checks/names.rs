//! The check of type names: a private type of the libraries shares its name with no other type.
//!
//! A search for a name then finds one thing. Public types may share one, as `io::Error` and `fmt::Error` do: their paths tell them
//! apart, and released names stay. Tests and test kits are left out: each has its own `World`.

use std::collections::BTreeMap;
use std::fs;

use crate::quick::git;
use crate::workspace::Workspace;

/// The files that are held to the rule, as git names them.
const SOURCES: [&str; 5] = [
    "rm-*/src/*.rs",
    ":!*/generated.rs",
    ":!*/testing*",
    ":!*/tests/*",
    ":!*tests.rs",
];

/// Fails, naming the files, when a private type has the name of another type.
pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let mut files = Vec::new();
    for file in git(workspace.root(), &[&list[..], &SOURCES].concat())? {
        let path = workspace.root().join(&file);
        // Git also names what was deleted since the last commit.
        if path.is_file() {
            let text =
                fs::read_to_string(path).map_err(|error| format!("cannot read {file}: {error}"))?;
            files.push((file, text));
        }
    }
    let mut complaints = clashes(&files);
    println!(
        "{} files, {} names of private types are taken twice",
        files.len(),
        complaints.len()
    );
    if complaints.is_empty() {
        return Ok(());
    }
    complaints.push("say in the name what the type belongs to: `SlotState`, not `State`".into());
    Err(complaints.join("\n       "))
}

/// Returns a sentence for each name that several types have, of which one at least is private.
fn clashes(files: &[(String, String)]) -> Vec<String> {
    let mut names: BTreeMap<&str, (Vec<&str>, bool)> = BTreeMap::new();
    for (file, text) in files {
        for line in text.lines() {
            if let Some(name) = defined(line) {
                let (places, has_private) = names.entry(name).or_default();
                places.push(file);
                *has_private |= !line.starts_with("pub ");
            }
        }
    }
    names.retain(|_, (places, has_private)| {
        // Two of one file are one type, for different features.
        places.dedup();
        *has_private && places.len() > 1
    });
    let names = names.iter();
    names
        .map(|(name, (places, _))| format!("`{name}` is in {}", places.join(" and ")))
        .collect()
}

/// Returns the name of the type that a line defines at the top level of its file.
fn defined(line: &str) -> Option<&str> {
    let item = match line.strip_prefix("pub(") {
        Some(rest) => rest.split_once(") ")?.1,
        None => line.strip_prefix("pub ").unwrap_or(line),
    };
    let (keyword, rest) = item.split_once(' ')?;
    let name = rest.split(|it: char| !it.is_alphanumeric()).next()?;
    ["enum", "struct", "trait"]
        .contains(&keyword)
        .then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(a: &str, b: &str) -> Vec<String> {
        clashes(&[("a.rs".into(), a.into()), ("b.rs".into(), b.into())])
    }

    #[test]
    fn a_private_type_may_not_have_the_name_of_another() {
        for private in ["struct State;", "pub(in crate::a) enum State<T> {"] {
            assert_eq!(
                of(private, "pub trait State {"),
                ["`State` is in a.rs and b.rs"]
            );
        }
    }

    #[test]
    fn public_types_and_those_of_tests_may_share_a_name() {
        assert!(of("pub struct Guard;", "pub struct Guard<R> {").is_empty());
        assert!(of("struct Server;", "mod tests {\n    struct Server;\n}").is_empty());
    }
}
