//! `cargo xtask mutants`: mutation tests. Each mutant removes one safeguard of the protocol, and a
//! named test must then fail.
//!
//! The mutants are patches in `tests/mutants`. They are applied to a copy of the tree under the
//! target directory, so an interrupted run leaves the sources untouched. All mutants share one
//! build directory and only changed files are written, so each rebuilds only the crates that it
//! affects.
//!
//! A mutant is *caught* if the patched tree builds and its test fails. It is *stale* if it does not
//! apply or compile, and it has *survived* if its test passes. It is *untested* if its test does
//! not pass without the patch. The run tries every mutant, and fails unless all are caught.

mod patch;
mod tree;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::cargo::{Cargo, reports_passed_tests};
use crate::workspace::{Workspace, git};
use patch::{Patch, Test};
use tree::Tree;

/// Cargo settings for the folder above the copied tree.
///
/// Each mutant needs a rebuild, and most of their tests fail within a second, so compilation
/// dominates the run. An incremental build needs many codegen units, also in the packages for which
/// the release profile sets one. The profile `models` inherits from `explore`.
///
/// A mutant can make its test hang, so each test program gets ten minutes and then counts as failed.
const CARGO_SETTINGS: &str = r#"
target.'cfg(all())'.runner = ["timeout", "--foreground", "600"]

[profile.explore]
codegen-units = 256
lto = "off"
opt-level = 1
package.rm-dlm.codegen-units = 256
package.rm-node.codegen-units = 256
package.rm-protocol.codegen-units = 256
package.rm-types.codegen-units = 256
package.rm-wire.codegen-units = 256

[profile.models]
opt-level = 0
package."*".opt-level = 1
package.rm-dlm.opt-level = 0
package.rm-node.opt-level = 0
package.rm-types.opt-level = 0
package.rm-wire.opt-level = 0

[profile.lock-models]
opt-level = 0
package.rm-types.opt-level = 0
"#;

/// Checks that each mutant in `names` is well-formed, names an existing test and applies cleanly.
/// Checks all mutants if `names` is empty.
pub(crate) fn check(workspace: &Workspace, names: &[String]) -> Result<(), String> {
    let patches = patch::load(&folder(workspace), names)?;
    require_tests(workspace, &patches)?;
    let mut stale = Vec::new();
    for patch in &patches {
        let path = patch.path.to_string_lossy();
        if let Err(reason) = git(workspace.root(), &["apply", "--check", &path]) {
            eprintln!("{reason}");
            stale.push(patch.name.as_str());
        }
    }
    println!("{} mutants, {} of them stale", patches.len(), stale.len());
    if stale.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "these mutants no longer apply: {}",
            stale.join(", ")
        ))
    }
}

/// Applies each mutant in `names` to a copy of the tree and requires its test to fail. Runs all
/// mutants if `names` is empty.
pub(crate) fn run(workspace: &Workspace, names: &[String]) -> Result<(), String> {
    let mut patches = patch::load(&folder(workspace), names)?;
    require_tests(workspace, &patches)?;

    // Consecutive mutants of one test target differ in few lines, so each rebuild is small.
    patches.sort_by(|a, b| a.header.caught_by.cmp(&b.header.caught_by));

    let yard = MutantWorkspace::new(workspace)?;
    let untestable = yard.untestable(&patches)?;

    let width = patches
        .iter()
        .map(|patch| patch.name.len())
        .max()
        .unwrap_or_default();
    let mut escaped = Vec::new();
    for patch in &patches {
        let started = Instant::now();
        let verdict = if untestable.contains(&patch) {
            Verdict::Untested
        } else {
            yard.try_patch(patch)?
        };
        println!(
            "{:<width$}  {:<8}  {:>6.1} s",
            patch.name,
            verdict.word(),
            started.elapsed().as_secs_f64()
        );
        if verdict != Verdict::Caught {
            println!("    it breaks: {}", patch.header.what);
            println!("    the rule:  {}", patch.header.rule);
            println!("    log:       {}", yard.log(&patch.name).display());
            escaped.push(patch.name.as_str());
        }
    }
    println!(
        "{} of {} mutants caught",
        patches.len() - escaped.len(),
        patches.len()
    );
    if escaped.is_empty() {
        Ok(())
    } else {
        Err(format!("not caught: {}", escaped.join(", ")))
    }
}

/// Fails if the filter of a mutant matches no function. Listing the tests would take many builds.
fn require_tests(workspace: &Workspace, patches: &[Patch]) -> Result<(), String> {
    let search = ["grep", "--untracked", "-hF", "fn ", "--", "*.rs"];
    let functions = git(workspace.root(), &search)?.join("\n");
    let missing: Vec<&str> = patches
        .iter()
        .filter(|patch| !functions.contains(patch.header.caught_by.function()))
        .map(|patch| patch.name.as_str())
        .collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("correct `caught-by` in these mutants: {missing:?}"))
    }
}

fn folder(workspace: &Workspace) -> PathBuf {
    workspace.root().join("tests").join("mutants")
}

/// The result of testing a mutant.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verdict {
    /// The mutant builds, and its test fails.
    Caught,
    /// The mutant no longer applies or builds, because the code has changed.
    Stale,
    /// The mutant's test passes.
    Survived,
    /// The mutant's test fails without the patch, or its filter matches no test.
    Untested,
}

impl Verdict {
    fn word(self) -> &'static str {
        match self {
            Self::Caught => "caught",
            Self::Stale => "STALE",
            Self::Survived => "SURVIVED",
            Self::Untested => "UNTESTED",
        }
    }
}

/// The copy of the project in which mutants are tried.
#[derive(Debug)]
struct MutantWorkspace {
    tree: Tree,
    target: PathBuf,
    logs: PathBuf,
}

impl MutantWorkspace {
    fn new(workspace: &Workspace) -> Result<Self, String> {
        let home = workspace.target("mutants");
        let logs = home.join("logs");
        fs::create_dir_all(&logs)
            .map_err(|error| format!("cannot create {}: {error}", logs.display()))?;

        let settings = home.join(".cargo");
        fs::create_dir_all(&settings)
            .and_then(|()| fs::write(settings.join("config.toml"), CARGO_SETTINGS))
            .map_err(|error| format!("cannot write to {}: {error}", settings.display()))?;

        let tree = Tree::new(workspace.root(), home.join("tree"));
        Ok(Self {
            tree,
            target: home.join("target"),
            logs,
        })
    }

    fn log(&self, name: &str) -> PathBuf {
        self.logs.join(name).with_extension("log")
    }

    /// Returns whether `test` passes without a patch. The filter must also match a test, because a
    /// misspelled name would run nothing.
    fn passes_unpatched(&self, test: &Test, log: &Path) -> Result<bool, String> {
        self.tree.restore()?;
        println!("unpatched: cargo {}", test.run().join(" "));
        let passes = self.cargo(test.run()).logged(log)?;
        let output = fs::read_to_string(log).unwrap_or_default();
        Ok(passes && output.lines().any(reports_passed_tests))
    }

    /// Returns the mutants whose test cannot judge them, because it does not pass without a patch.
    fn untestable<'a>(&self, patches: &'a [Patch]) -> Result<Vec<&'a Patch>, String> {
        let mut untestable = Vec::new();
        for same_test in patches.chunk_by(|a, b| a.header.caught_by == b.header.caught_by) {
            let first = &same_test[0];
            if !self.passes_unpatched(&first.header.caught_by, &self.log(&first.name))? {
                untestable.extend(same_test);
            }
        }
        Ok(untestable)
    }

    fn try_patch(&self, patch: &Patch) -> Result<Verdict, String> {
        self.tree.restore()?;
        let log = self.log(&patch.name);
        if !self.tree.apply(&patch.path, &log)? {
            return Ok(Verdict::Stale);
        }
        let test = &patch.header.caught_by;
        // Build separately first, so that a later failure can only come from the test.
        let builds = self.cargo(test.build()).logged(&log)?;
        if !builds {
            return Ok(Verdict::Stale);
        }
        let passes = self.cargo(test.run()).logged(&log)?;
        Ok(if passes {
            Verdict::Survived
        } else {
            Verdict::Caught
        })
    }

    fn cargo(&self, args: Vec<&str>) -> Cargo {
        Cargo::in_folder(self.tree.root(), args)
            .env("CARGO_TARGET_DIR", &self.target)
            .env("CARGO_INCREMENTAL", "1")
    }
}
