//! `cargo xtask notices`: prints the licenses of the crates that the released binaries link.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::cargo::Cargo;
use crate::packages;
use crate::workspace::Workspace;

/// The packages whose binaries are released.
const LINKED: [&str; 3] = ["rm-cli", "rm-libdlm", "rm-python"];
/// The beginnings of the names of license files, in lowercase.
const LICENSE_FILES: [&str; 5] = ["copying", "copyright", "licen", "notice", "unlicense"];

pub(crate) fn print(workspace: &Workspace) -> Result<(), String> {
    let linked = linked_crates(workspace)?;

    // Many crates have the same text, so each text is printed once.
    let mut users_of_text = BTreeMap::<String, BTreeSet<String>>::new();
    for package in packages::metadata(workspace, "--locked")? {
        let name = format!("{} v{}", package.name, package.version);
        if package.source.is_none() || !linked.contains(&name) {
            continue;
        }

        let mut texts = license_texts(package.manifest_path.with_file_name("").as_ref())?;
        if texts.is_empty() {
            let repository = package.repository.unwrap_or_default();
            texts.push(format!("See {repository} for the license text."));
        }
        let license = package.license.unwrap_or_default();
        for text in texts {
            let user = format!("{name} ({license})");
            users_of_text.entry(text).or_default().insert(user);
        }
    }

    println!("The programs and libraries of rm contain the following crates, under these terms.");
    for (text, users) in users_of_text {
        let users = Vec::from_iter(users).join("\n");
        println!("\n{}\n{users}\n\n{text}", "=".repeat(80));
    }
    Ok(())
}

/// Returns the names and versions of the crates, without those that only run during the build.
fn linked_crates(workspace: &Workspace) -> Result<BTreeSet<String>, String> {
    let mut args = vec![
        "tree",
        "--locked",
        "--prefix=none",
        "--edges=normal,no-proc-macro",
    ];
    args.extend(LINKED.iter().flat_map(|name| ["--package", *name]));
    let tree = Cargo::new(workspace, args).output()?;

    let name_and_version = |line: &str| Vec::from_iter(line.split(' ').take(2)).join(" ");
    Ok(tree.lines().map(name_and_version).collect())
}

fn license_texts(folder: &Path) -> Result<Vec<String>, String> {
    let unreadable = |error| format!("cannot read the licenses in {}: {error}", folder.display());
    let mut texts = Vec::new();
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if entry.path().is_file() && LICENSE_FILES.iter().any(|start| name.starts_with(start)) {
            let bytes = fs::read(entry.path()).map_err(unreadable)?;
            texts.push(String::from_utf8_lossy(&bytes).trim().to_owned());
        }
    }
    Ok(texts)
}
