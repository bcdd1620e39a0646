//! The groups of expensive checks, and the files whose changes need each group.

use std::path::Path;

use clap::ValueEnum;

use crate::workspace::{Workspace, git};

/// A group of `cargo xtask long`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Group {
    /// The type verifier, the built-in types, models of programs, object transactions and failovers
    Models,
    /// Rare races, and the instruction limits of the fast path
    Concurrency,
    /// Crashes, overload, long outages and fuzzing
    Load,
    /// `libdlm`, the Python package, and the Go, Java and Node clients
    Languages,
    /// The Helm chart, the packages and the web page
    Deploy,
    /// Each feature by itself, old dependencies and samples, the API pages, and third-party crates
    Features,
    /// macOS, Windows, Arm, musl and the container image
    Platforms,
    /// All mutants, Miri, advisories, the oldest Rust and the optimized programs; takes hours
    Release,
}

/// The files that decide how every group is built and run.
const SHARED: [&str; 6] = [
    "Cargo.toml",
    "Cargo.lock",
    ".cargo",
    ".ci",
    ".config",
    "xtask/src",
];

/// The groups that a change can need, each with its files as git pathspecs.
const AREAS: [(Group, &[&str]); 7] = [
    (
        Group::Models,
        &[
            "loom-tests/src",
            "rm-core/src/exchange/handover",
            "rm-core/src/exchange/item.rs",
            "rm-core/src/owner",
            "rm-core/src/runtime/routing",
            "rm-core/src/exchange/lease",
            "rm-core/src/testing",
            "rm-core/tests/verify",
            "extras/dlm",
            "rm-net/examples",
            "rm-net/protocol/src/cluster",
            "rm-net/protocol/src/session",
            "extras/txn",
            "rm-types",
            "tests/integrations/examples",
            "tests/simulation/src",
            "tests/src",
            "tests/tests/applications",
            "tests/tests/explore",
            "tests/tests/guide.rs",
            "tests/tests/models",
            "tests/tests/random_conversions",
            "tests/tests/real_server.rs",
        ],
    ),
    (
        Group::Concurrency,
        &[
            "bench/src/bin/rm-bench",
            "loom-tests",
            "rm-core/src/owner",
            "rm-core/src/runtime",
            "rm-net/node/src/handoff",
            "rm-rwlock/src",
        ],
    ),
    (
        Group::Load,
        &[
            "fuzz",
            "loom-tests/src/app",
            "rm-cli/src/rmctl/backup",
            "rm-cli/src/rmctl/txn",
            "rm-cli/tests",
            "rm-core/src/exchange/deadlock",
            "rm-core/src/exchange/lease",
            "rm-core/tests/framework",
            "rm-net/node",
            "rm-net/protocol/src/session",
            "rm-net/tests",
            "rm-net/wire",
            "extras/txn/src",
            "tests/chaos",
            "tests/support",
            "tests/tests/crowds.rs",
            "tests/tests/models",
        ],
    ),
    (
        Group::Languages,
        &[
            "clients",
            "docs/guides/http-locks.md",
            "docs/guides/python.md",
            "rm-cli/*dlm*",
            "rm-cli/src/rmd/http/locks",
            "extras/dlm",
            "extras/libdlm",
            "rm-net/node/src/internal",
            "rm-python",
            "tests/support",
        ],
    ),
    (
        Group::Deploy,
        &[
            "README.md",
            "docs/operations/kubernetes.md",
            "docs/operations/production.md",
            "extras/libdlm/lvm.md",
            "packaging",
            "rm-cli/src/rmctl/setup",
            "rm-cli/src/rmd/http",
            "rm-cli/tests/production",
            "tests/browser",
        ],
    ),
    (
        Group::Features,
        &[
            "*/Cargo.toml",
            "README.md",
            "bench/peers",
            "docs/guides/observability.md",
            "docs/tutorial/model-checking.md",
            "loom-tests/src/app",
            "rm-net/node/src/telemetry*",
            "rm-net/node/src/tower*",
            "rm-net/node/src/transport/tls",
            "rm-net/proto",
            "rm-net/wire/src/generated.rs",
            "rm-rwlock/src/fencing",
            "tests/integrations",
            "tests/orders",
            "tests/outside",
            "tests/public-api",
            "xtask/proto",
        ],
    ),
    (
        Group::Platforms,
        &[
            "*/Cargo.toml",
            ".containerignore",
            "README.md",
            "loom-tests/src",
            "packaging/Containerfile",
            "rm-cli/tests/platforms",
            "extras/file",
            "rm-net/node",
            "rm-process",
            "tests/portable",
        ],
    ),
];

/// Patterns for code that depends on a feature or a platform. Any change to a file with such code can
/// break another build, for example by using an item that only one feature provides.
const CONDITIONS: [(Group, &str); 2] = [
    (Group::Features, r"cfg(_attr|!)?\(.*feature"),
    (
        Group::Platforms,
        r"cfg(_attr|!)?\(.*(target_|unix|windows)|(libc|nix|rustix|std::os)::",
    ),
];

impl Group {
    pub(super) fn name(self) -> String {
        let value = self.to_possible_value().expect("no group is hidden");
        value.get_name().to_owned()
    }

    /// Returns the `named` groups, or all except `Release` if none is named. With a `base`, returns
    /// only those of the groups whose files differ between that commit and the working tree.
    ///
    /// # Errors
    ///
    /// Fails if `base` is not a commit.
    pub(crate) fn select(
        workspace: &Workspace,
        named: Vec<Self>,
        base: Option<&str>,
    ) -> Result<Vec<Self>, String> {
        let candidates = match named.is_empty() {
            true => AREAS.map(|(group, _)| group).into(),
            false => named,
        };
        let Some(base) = base else {
            return Ok(candidates);
        };
        if candidates.contains(&Self::Release) {
            return Err("a release needs all its checks; run `release` without --changed".into());
        }
        let changed = changed_groups(workspace.root(), base)?;
        Ok(candidates
            .into_iter()
            .filter(|group| changed.contains(group))
            .collect())
    }
}

fn changed_groups(root: &Path, base: &str) -> Result<Vec<Group>, String> {
    let changed_files = |paths: &[&str]| {
        let tracked = [
            "diff",
            "--name-only",
            "--no-renames",
            "--end-of-options",
            base,
            "--",
        ];
        let untracked = ["ls-files", "--others", "--exclude-standard", "--"];
        let mut files = git(root, &[&tracked, paths].concat())?;
        files.extend(git(root, &[&untracked, paths].concat())?);
        Ok::<_, String>(files)
    };

    let mut groups = Vec::new();
    for (group, paths) in AREAS {
        if !changed_files(&[&SHARED, paths].concat())?.is_empty() {
            groups.push(group);
        }
    }

    let has_condition = |file: &str, condition: &str| {
        let search = [
            "grep",
            "--untracked",
            "--quiet",
            "-E",
            condition,
            "--",
            file,
        ];
        git(root, &search).is_ok()
    };
    let sources = changed_files(&["extras/*.rs", "rm-*.rs"])?;
    for (group, condition) in CONDITIONS {
        if !groups.contains(&group) && sources.iter().any(|file| has_condition(file, condition)) {
            groups.push(group);
        }
    }
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns the groups that a new repository needs after `text` is written to `file`.
    fn groups_after(file: &str, text: &str) -> Vec<Group> {
        let folder = tempfile::tempdir().expect("a directory");
        let root = folder.path();
        let commit = "-c user.name=test -c user.email=test@localhost commit --allow-empty \
                      --no-gpg-sign --message base";
        git(root, &["init"]).expect("a repository");
        git(root, &commit.split(' ').collect::<Vec<_>>()).expect("a commit");

        let path = root.join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        fs::write(path, text).expect("a file");
        let untracked = changed_groups(root, "HEAD").expect("HEAD is a commit");

        git(root, &["add", "--all"]).expect("the file is added");
        assert_eq!(changed_groups(root, "HEAD").as_ref(), Ok(&untracked));
        untracked
    }

    #[test]
    fn a_file_needs_the_group_of_its_area() {
        assert_eq!(groups_after("rm-python/src/lib.rs", ""), [Group::Languages]);
    }

    #[test]
    fn a_file_outside_every_area_needs_no_group() {
        assert_eq!(groups_after("docs/README.md", ""), []);
    }

    #[test]
    fn the_lock_file_needs_every_group_except_release() {
        assert_eq!(
            groups_after("Cargo.lock", ""),
            AREAS.map(|(group, _)| group)
        );
    }

    #[test]
    fn a_file_with_a_feature_condition_needs_the_features_group() {
        let text = "#[cfg(feature = \"tls\")]\nmod tls;\n";
        assert_eq!(groups_after("rm-cli/src/lib.rs", text), [Group::Features]);
        assert_eq!(groups_after("rm-cli/src/lib.rs", "mod tls;\n"), []);
    }

    #[test]
    fn a_file_with_a_system_call_needs_the_platforms_group() {
        let text = "use std::os::fd::AsFd;\n";
        assert_eq!(groups_after("rm-cli/src/lib.rs", text), [Group::Platforms]);
    }

    #[test]
    fn an_unknown_base_is_an_error() {
        let workspace = Workspace::locate().expect("cargo runs this test");
        let error = Group::select(&workspace, Vec::new(), Some("no-such-commit"));
        assert!(
            error
                .expect_err("the base is unknown")
                .contains("no-such-commit")
        );
    }

    #[test]
    fn the_hosted_workflows_run_every_group_except_release() {
        let matrix = format!(
            "group: [{}]",
            AREAS.map(|(group, _)| group.name()).join(", ")
        );
        for workflow in [
            include_str!("../../../.github/workflows/nightly.yml"),
            include_str!("../../../.github/workflows/pull-request.yml"),
        ] {
            assert!(workflow.contains(&matrix), "{workflow}");
        }
    }

    #[test]
    fn every_group_except_release_has_an_area() {
        let groups = [&AREAS.map(|(group, _)| group)[..], &[Group::Release]].concat();
        assert_eq!(groups, Group::value_variants());
    }

    #[test]
    fn every_path_of_an_area_matches_a_file() {
        let workspace = Workspace::locate().expect("cargo runs this test");
        for path in AREAS.iter().flat_map(|(_, paths)| *paths).chain(&SHARED) {
            let files = git(workspace.root(), &["ls-files", "--", path]);
            assert!(
                !files.expect("git runs").is_empty(),
                "no file matches {path}"
            );
        }
    }
}
