//! Sets `PROGRAM_VERSION` to the version of the package, followed by the commit if it is known.
//!
//! The variable `SOURCE_COMMIT` names the commit when the sources are not in a git checkout.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    let named = env::var("SOURCE_COMMIT").ok().filter(|it| !it.is_empty());
    let commit = named.or_else(checked_out_commit);
    let suffix = commit.map(|it| format!(" ({it})")).unwrap_or_default();
    let version = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=PROGRAM_VERSION={version}{suffix}");
}

fn checked_out_commit() -> Option<String> {
    // A vendored copy is inside another project's repository.
    if git(&["rev-parse", "--show-prefix"])? != "rm-cli/" {
        return None;
    }
    // The log changes whenever the branch moves. Cargo would rerun the script for a missing file.
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

/// Returns the output of a git command, or `None` if the command fails.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
