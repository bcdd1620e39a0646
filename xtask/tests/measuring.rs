//! Tests that cargo accepts the build arguments of each measurement task. CI does not run the tasks
//! themselves.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A compiler wrapper that answers cargo's queries but compiles nothing.
const NO_COMPILER: &str = r#"#!/bin/sh
case "$*" in *--print* | *-vV*) exec "$@" ;; esac
echo "the compiler was called" >&2
exit 1
"#;

/// Returns the Markdown files in `folder` and its subfolders.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("the folder is readable") {
        let path = entry.expect("the entry is readable").path();
        if path.is_dir() {
            found.extend(pages(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found
}

/// Returns the measurement tasks mentioned in the manual, without their flags.
fn documented() -> BTreeSet<Vec<String>> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let mut tasks = BTreeSet::new();
    for page in pages(&docs) {
        let text = fs::read_to_string(page).expect("the page is UTF-8");
        for rest in text.split("cargo xtask ").skip(1) {
            let is_in_word = |letter: char| letter.is_ascii_lowercase() || letter == ' ';
            let words = rest.split(|letter| !is_in_word(letter)).next();
            let words: Vec<&str> = words.unwrap_or_default().split_whitespace().collect();
            if let ["bench" | "peers" | "scale" | "simulate", ..] = words[..] {
                tasks.insert(words.into_iter().map(str::to_owned).collect());
            }
        }
    }
    tasks
}

#[test]
fn each_documented_measurement_task_reaches_the_compiler() {
    let folder = tempfile::tempdir().expect("a directory");
    let wrapper = folder.path().join("wrapper");
    fs::write(&wrapper, NO_COMPILER).expect("room");
    fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).expect("ours");
    let tasks = documented();
    assert!(tasks.contains(&vec!["peers".into()]), "{tasks:?}");
    for task in tasks {
        let output = Command::new(env!("CARGO_BIN_EXE_xtask"))
            .args(&task)
            .env("RUSTC_WRAPPER", &wrapper)
            .env("CARGO_TARGET_DIR", folder.path().join("target"))
            .output()
            .expect("xtask starts");
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        // Some tasks report that valgrind or etcd is missing and build nothing.
        let has_come_far =
            printed.contains("the compiler was called") || printed.contains(" is missing (");
        assert!(has_come_far, "cargo xtask {}: {printed}", task.join(" "));
    }
}
