//! The `alone` step, which runs clippy on each library crate and each feature in isolation.
//!
//! In a build of the whole workspace, every crate gets the features that any other crate enables.
//! That hides missing feature declarations, and code that is unused without a feature.

use super::lints::clippy;
use crate::packages;
use crate::report::Report;
use crate::workspace::Workspace;

/// The libraries that are checked with their default features, dependencies first.
const LIBRARIES: [&str; 9] = [
    "rm-process",
    "rm-core",
    "rm-rwlock",
    "rm-types",
    "rm-dlm",
    "rm-file",
    "rm-protocol",
    "rm-wire",
    // Only this step compiles the sample service without its feature `model`.
    "orders",
];

/// Cargo arguments that select `rm-feature-floor`. That package fixes the features of indirect
/// dependencies, so cargo does not recompile them for each feature set.
const FLOOR: [&str; 2] = ["--package", "rm-feature-floor"];

/// Features of `rm-cli` that `rm-net` lacks, or that already enable its feature `cli`.
const WITH_CLI: [&str; 4] = ["default", "http", "rustls", "top"];

/// The TLS code without a provider, which a program can combine with any other feature.
const NO_PROVIDER: &str = "tls-no-provider";

/// A feature that compiles a large C library. The step `oldest-deps` builds it.
const AWS_LC: &str = "tls-aws-lc";

pub(crate) fn run(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    for library in LIBRARIES {
        clippy(workspace, &["--package", library], &FLOOR, report)?;
    }
    let packages = packages::all(workspace)?;
    let features = |name: &str| {
        let package = packages.iter().find(|package| package.name == name);
        let features = package.map(|package| package.features.keys());
        features.ok_or_else(|| format!("package {name} was not found"))
    };
    // rm-net forwards every feature of rm-node and rm-cli and adds no dependency. Clippy also lints
    // the workspace crates that the selected crate depends on, so each run covers all three.
    // `--no-deps` would change clippy's arguments and invalidate the results for crates that were
    // already checked.
    let of_cli = features("rm-cli")?;
    let of_cli = of_cli.filter(|name| !WITH_CLI.contains(&name.as_str()));
    let of_net = features("rm-net")?.filter(|name| *name != AWS_LC);
    let others = of_net.clone().filter(|name| *name != NO_PROVIDER);

    let mut sets = vec![String::new()];
    sets.extend(of_net.cloned());
    sets.extend(of_cli.map(|name| format!("cli,{name}")));
    sets.extend(others.map(|name| format!("{name},{NO_PROVIDER}")));

    for set in sets {
        let features = format!("--features={set}");
        let selection = ["--package", "rm-net", &features];
        clippy(workspace, &selection, &FLOOR, report)?;
    }

    // The demo is the only build of the programs without TLS flags.
    let demo = ["--package", "rm-cli", "--no-default-features"];
    clippy(workspace, &demo, &FLOOR, report)?;
    Ok(())
}
