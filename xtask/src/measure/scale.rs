//! `cargo xtask scale`: simulates the cost of an acquire in clusters of various sizes and shapes,
//! in release mode.

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// Returns the cargo arguments that run a simulation program without building the network layer.
pub(crate) fn simulation<'a>(package: &'a str, program: &'a str) -> Vec<&'a str> {
    let features = ["--no-default-features", "--features", "simulation"];
    let selection = ["--package", package, "--bin", program];
    [&["run", "--release"], &selection[..], &features, &["--"]].concat()
}

/// Prints the message counts of simulated trees and fleets.
pub(crate) fn run(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    Cargo::new(workspace, simulation("rm-bench", "rm-scale")).run(report)
}
