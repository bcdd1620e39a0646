//! The check of layers: no two files of a folder import each other, directly or over others.
//!
//! Whoever reads one file then needs to know only those below it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::quick::git;
use crate::workspace::Workspace;

/// The folders that are held to it. A folder within one counts as one file: it is one type and its parts.
const FOLDERS: [&str; 3] = ["rm-core/src/runtime", "rm-net/src/cli", "rm-net/src/wire"];

/// The files that each file of a folder imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Fails, naming them, when files import each other in a circle.
pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    for folder in FOLDERS {
        let imports = imports(workspace.root(), folder)?;
        if let Some(circle) = circle(&imports) {
            return Err(format!(
                "the files of {folder} import each other in a circle: {}; move what several of them need into a file below them",
                circle.join(" -> ")
            ));
        }
        println!("{folder}: {} files, no circle", imports.len());
    }
    Ok(())
}

fn imports(root: &Path, folder: &str) -> Result<Imports, String> {
    let module = folder.rsplit('/').next().unwrap_or(folder);
    let folder = root.join(folder);
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let sources = ["*.rs", ":!*tests.rs", ":!*tests/*"];
    let mut imports = Imports::new();
    for file in git(&folder, &[&list[..], &sources].concat())? {
        let path = file.trim_end_matches(".rs").trim_end_matches("/mod");
        let name = path.split('/').next().unwrap_or(path);
        // What `mod.rs` declares and hands on is below it. Git also names what was deleted since the last commit.
        if name == "mod" || !folder.join(&file).is_file() {
            continue;
        }
        let text = fs::read_to_string(folder.join(&file))
            .map_err(|error| format!("cannot read {file}: {error}"))?;
        let prefixes = [
            "super::".repeat(path.split('/').count()),
            format!("crate::{module}::"),
        ];
        let others = prefixes.iter().flat_map(|prefix| siblings(&text, prefix));
        imports
            .entry(name.into())
            .or_default()
            .extend(others.filter(|other| other != name));
    }
    Ok(imports)
}

/// Returns the modules that a file imports from `prefix`: `use super::name`, `use super::{one, other}`.
fn siblings(text: &str, prefix: &str) -> BTreeSet<String> {
    let (text, start) = (
        format!("\n{text}").replace("\npub use ", "\nuse "),
        format!("\nuse {prefix}"),
    );
    let paths = text
        .split(&start)
        .skip(1)
        .filter_map(|rest| rest.split(';').next());
    let paths = paths.flat_map(|path| match path.strip_prefix('{') {
        Some(list) => list.split(',').map(str::trim).collect(),
        None => vec![path],
    });
    let names = paths.filter_map(|path| {
        path.split(|it: char| !it.is_alphanumeric() && it != '_')
            .next()
    });
    let is_file = |name: &&str| name.starts_with(|first: char| first.is_ascii_lowercase());
    names.filter(is_file).map(str::to_owned).collect()
}

/// A circle of imports, from a file back to itself.
fn circle(imports: &Imports) -> Option<Vec<&str>> {
    let mut done = BTreeSet::new();
    let mut path = Vec::new();
    imports
        .keys()
        .find_map(|name| search(name, imports, &mut path, &mut done))
}

fn search<'a>(
    name: &'a str,
    imports: &'a Imports,
    path: &mut Vec<&'a str>,
    done: &mut BTreeSet<&'a str>,
) -> Option<Vec<&'a str>> {
    if let Some(start) = path.iter().position(|known| *known == name) {
        return Some(path[start..].iter().copied().chain([name]).collect());
    }
    if !done.insert(name) {
        return None;
    }
    path.push(name);
    let below = imports.get(name).into_iter().flatten();
    let found = below
        .into_iter()
        .find_map(|next| search(next, imports, path, done));
    path.pop();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(files: &[(&str, &str)]) -> Imports {
        let files = files.iter();
        files
            .map(|(name, text)| ((*name).to_owned(), siblings(text, "super::")))
            .collect()
    }

    #[test]
    fn files_that_import_only_those_below_them_pass() {
        let files = [
            (
                "table",
                "use super::{self};\nuse super::shard::Shard;\nuse super::leaf::A;",
            ),
            ("shard", "use super::leaf::A;\nuse crate::id::Key;"),
            ("leaf", "use std::fmt;"),
        ];
        assert_eq!(circle(&of(&files)), None);
    }

    #[test]
    fn a_circle_is_named_from_a_file_back_to_itself() {
        let files = [
            ("domain", "use super::table::Table;"),
            ("shared", "use super::{\n    any,\n    domain,\n};"),
            ("table", "use super::shared::{AnyTable, Shared};"),
        ];
        let found = ["domain", "table", "shared", "domain"];
        assert_eq!(circle(&of(&files)).as_deref(), Some(&found[..]));
    }
}
