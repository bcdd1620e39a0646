//! `cargo xtask quick`: a pre-commit check of the parts that a small change is most likely to
//! break.

use std::path::Path;
use std::process::{Command, ExitCode};

use crate::checks::lints::{self, ALL_PROGRAMS};
use crate::packages::{self, Package};
use crate::report::Report;
use crate::stages::{OnFailure, Stages};
use crate::suite::targets;
use crate::workspace::Workspace;

/// The branch that changes are merged into.
const TRUNK: &str = "main";

/// The packages of the steps `tests` and `servers`, except the loom models.
const PACKAGES: [&str; 11] = [
    "--workspace",
    "--exclude",
    "rm-browser",
    "--exclude",
    "rm-integrations",
    "--exclude",
    "rm-loom",
    "--exclude",
    "rm-proto",
    "--exclude",
    "rm-python",
];

/// The directories of the excluded packages. Each entry includes the command that runs their tests.
const ELSEWHERE: [(&str, &str); 5] = [
    (
        "loom-tests",
        "cargo xtask verify --only tests,libraries,applications,loom",
    ),
    ("rm-python", "cargo xtask verify --only clippy,lints,python"),
    ("tests/browser", "cargo xtask verify --only clippy,browser"),
    (
        "tests/integrations",
        "cargo xtask verify --only clippy,integrations",
    ),
    ("xtask/proto", "cargo xtask verify --only clippy,proto"),
];

/// Packages whose test binaries start servers and take minutes in total. Such a binary runs only if
/// its own source has changed.
const WITH_SERVERS: [&str; 2] = ["rm-cli", "rm-net"];

pub(crate) fn run(workspace: &Workspace) -> Result<ExitCode, String> {
    let files = changed_files(workspace.root())?;
    if files.is_empty() {
        println!("nothing has changed");
        return Ok(ExitCode::SUCCESS);
    }
    let packages = packages::all(workspace)?;
    let changed = changed_packages(workspace.root(), &packages, &files);
    let tests = tests_of(&changed, &files);
    let mut report = Report::default();
    for (folder, command) in ELSEWHERE {
        if files.iter().any(|file| Path::new(file).starts_with(folder)) {
            report.not_checked(format!("the tests in {folder}: {command}"));
        }
    }
    if changed
        .iter()
        .any(|package| WITH_SERVERS.contains(&&*package.name))
    {
        report.not_checked("unchanged tests that start servers: cargo xtask verify --only servers");
    }
    if changed
        .iter()
        .flat_map(|package| &package.targets)
        .filter(|target| target.kind == "test")
        .any(|target| !target.is_tested)
    {
        report.not_checked("the tests that a plain `cargo test` skips: cargo xtask verify");
    }

    let mut stages = Stages::default();
    stages.add("fmt", OnFailure::Stop, |report| {
        lints::fmt(workspace, report)
    });
    stages.add("clippy", OnFailure::Stop, |report| {
        // The selected tests never include examples or shared test support code, so lint all
        // targets if such a file has changed.
        let is_beside_src = |file: &String| {
            file.ends_with(".rs") && (!file.contains("/src/") || file.starts_with("tests/support/"))
        };
        if files.iter().any(is_beside_src) {
            let targets = [&["--all-targets"][..], &ALL_PROGRAMS].concat();
            return lints::clippy(workspace, &PACKAGES, &targets, report);
        }
        // This profile makes clippy lint the unit tests too.
        let targets = [&["--profile", "test"][..], &ALL_PROGRAMS, &tests].concat();
        lints::clippy(workspace, &PACKAGES, &targets, report)
    });
    stages.add("tests", OnFailure::Stop, |report| {
        targets::run_fast(workspace, &[&PACKAGES[..], &tests].concat(), report)
    });
    Ok(stages.run(report))
}

/// Returns the files with uncommitted changes. If there are none, returns the files changed since
/// the branch diverged from the trunk.
fn changed_files(root: &Path) -> Result<Vec<String>, String> {
    let mut files = git(root, &["diff", "--name-only", "HEAD"])?;
    files.extend(git(root, &["ls-files", "--others", "--exclude-standard"])?);
    if files.is_empty() {
        let base = git(root, &["merge-base", "HEAD", TRUNK])?.concat();
        files = git(root, &["diff", "--name-only", &base, "HEAD"])?;
    }
    Ok(files)
}

/// Runs git and returns its output lines.
pub(crate) fn git(root: &Path, args: &[&str]) -> Result<Vec<String>, String> {
    let output = Command::new("git").current_dir(root).args(args).output();
    let output = output.map_err(|error| format!("cannot start git: {error}"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("git {}: {}", args.join(" "), reason.trim_end()));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().map(str::to_owned).collect())
}

/// Returns the packages that contain `files`. Documentation files are assigned to xtask, whose
/// tests check the documented commands.
fn changed_packages<'p>(
    root: &Path,
    packages: &'p [Package],
    files: &[String],
) -> Vec<&'p Package> {
    let owner = |file: &String| {
        let path = root.join(file);
        let is_around = |package: &&Package| path.starts_with(&package.folder);
        let innermost = |package: &&Package| package.folder.as_os_str().len();
        let name = env!("CARGO_PKG_NAME");
        let found = packages.iter().filter(is_around).max_by_key(innermost);
        found.or_else(|| packages.iter().find(|package| package.name == name))
    };
    let mut changed: Vec<&Package> = files.iter().filter_map(owner).collect();
    changed.sort_by_key(|package| &package.name);
    changed.dedup_by_key(|package| &package.name);
    changed
}

/// Returns the cargo arguments that select the tests of `packages`. `--lib` cannot be limited to
/// one package, so it selects the unit tests of every library, including those that depend on the
/// changed code.
fn tests_of<'p>(packages: &[&'p Package], files: &[String]) -> Vec<&'p str> {
    let targets = packages.iter().flat_map(|package| {
        package.targets.iter().filter(|target| {
            let source = format!("{}/tests/{}", package.name, target.name);
            let is_source = |file: &String| Path::new(file).with_extension("").starts_with(&source);
            target.kind != "test"
                || !WITH_SERVERS.contains(&&*package.name)
                || files.iter().any(is_source)
        })
    });
    let mut flags = vec!["--lib"];
    for target in targets.filter(|target| target.is_tested) {
        match target.kind.as_str() {
            // Do not select by name, because cargo rejects a named binary whose features are
            // disabled.
            "bin" if !flags.contains(&"--bins") => flags.push("--bins"),
            "test" => flags.extend(["--test", &target.name]),
            _ => {}
        }
    }
    flags
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::packages::Target;

    fn package(name: &str, folder: &str, targets: &[(&str, &str, bool)]) -> Package {
        let target = |(kind, name, is_tested): &(&str, &str, bool)| Target {
            name: (*name).into(),
            kind: (*kind).into(),
            is_tested: *is_tested,
            has_doctests: false,
            source: std::path::PathBuf::new(),
        };
        Package {
            name: name.into(),
            folder: folder.into(),
            features: BTreeSet::new(),
            targets: targets.iter().map(target).collect(),
        }
    }

    #[test]
    fn files_map_to_the_innermost_package_and_documents_to_xtask() {
        let packages = [
            package("rm-tests", "/tree/tests", &[]),
            package("rm-chaos", "/tree/tests/chaos", &[]),
            package("xtask", "/tree/xtask", &[]),
        ];
        let changed = |file: &str| -> Vec<&str> {
            let changed = changed_packages(Path::new("/tree"), &packages, &[file.into()]);
            changed.iter().map(|package| &*package.name).collect()
        };
        assert_eq!(changed("tests/chaos/src/main.rs"), ["rm-chaos"]);
        assert_eq!(changed("tests/src/lib.rs"), ["rm-tests"]);
        assert_eq!(changed("docs/internals/protocol.md"), ["xtask"]);
    }

    #[test]
    fn targets_skipped_by_cargo_test_are_skipped() {
        let targets = [
            ("lib", "a", true),
            ("test", "fast", true),
            ("test", "explore", false),
        ];
        let package = package("a", "/tree/a", &targets);
        assert_eq!(tests_of(&[&package], &[]), ["--lib", "--test", "fast"]);
    }

    #[test]
    fn binaries_are_not_selected_by_name() {
        let package = package(
            "a",
            "/tree/a",
            &[("bin", "rmd", true), ("bin", "rmctl", true)],
        );
        assert_eq!(tests_of(&[&package], &[]), ["--lib", "--bins"]);
    }

    #[test]
    fn server_test_runs_only_if_its_source_changed() {
        let targets = ["objects", "tls", "types"].map(|name| ("test", name, true));
        let package = package("rm-net", "/tree/rm-net", &targets);
        let files = ["src/types.rs", "tests/tls.rs", "tests/objects/homes.rs"]
            .map(|file| format!("rm-net/{file}"));
        assert_eq!(
            tests_of(&[&package], &files),
            ["--lib", "--test", "objects", "--test", "tls"]
        );
    }
}
