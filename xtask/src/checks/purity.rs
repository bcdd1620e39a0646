//! The boundaries between crates: what the core, the lock types and a lean client may depend on.
//!
//! The core decides and never acts: without a runtime, a socket, a clock or a source of randomness among its
//! dependencies it cannot do otherwise. The standard library's clocks and hash maps are refused by
//! `rm-core/clippy.toml`. Code under loom has a second reason: a dependency that synchronises by itself would be
//! invisible to the models.

use std::collections::BTreeSet;

use crate::cargo::Cargo;
use crate::workspace::Workspace;

/// All that the core links, its dependencies' dependencies included. Whoever adds a row says in the change why
/// the core stays free of I/O, time, randomness and hidden synchronisation.
const CORE: [&str; 19] = [
    // `sha2`, and what it links: a hash that nobody can turn round, by which a session is known to be its run's own
    // (`session/ticket.rs`). Arithmetic on bytes; all that it looks at beside them is which instructions there are.
    "block-buffer",
    "cfg-if",
    "cpufeatures",
    "crossbeam-utils",
    "crypto-common",
    "digest",
    "generic-array",
    // A table without a hasher: the core gives it the hashes, so its order is the same in every run.
    "hashbrown",
    "once_cell",
    "pin-project-lite",
    // The runtime reads its fork counter, which never changes while a process runs. Without the
    // feature `path`, which would link `rustix` and fail this check, the crate does no I/O.
    "rm-process",
    "sha2",
    "slab",
    "smallvec",
    "thiserror",
    "tracing",
    "tracing-core",
    "typenum",
    "xxhash-rust",
];

/// The crates held to that list. A lock type knows the core and nothing of the network.
const PURE: [&str; 5] = ["rm-core", "rm-rwlock", "rm-types", "rm-dlm", "rm-txn"];

/// What one of them links beside it.
const BESIDE: [(&str, &str); 3] = [
    // Operators for the flags of the classic interface: arithmetic on an integer.
    ("rm-dlm", "bitflags"),
    // It shares the builder of requests with the other types.
    ("rm-dlm", "rm-types"),
    // Its locks, without the runtime: they count who has the data of a `Guarded` open. Nobody waits for them, so there is
    // nothing about them for the models to find.
    ("rm-rwlock", "tokio"),
];

/// The crate that a lean client depends on, with `default-features = false`.
const LEAN_CLIENT: &str = "rm-net";

/// The crates that a lean client links in addition to [`CORE`]. Any other dependency belongs behind
/// a feature.
const LEAN: [&str; 24] = [
    "bitflags",
    "bytes",
    "errno",
    "futures-core",
    "futures-sink",
    "getrandom",
    "itoa",
    "libc",
    "linux-raw-sys",
    "memchr",
    "mio",
    "prost",
    "rm-node",
    "rm-rwlock",
    "rm-types",
    "rm-wire",
    "rustix",
    "serde",
    "serde_core",
    "serde_json",
    "socket2",
    "tokio",
    "tokio-util",
    "zmij",
];

/// Fails if a pure crate or a lean client links a crate that is not on its list.
pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    let mut complaints = Vec::new();
    for package in PURE.into_iter().chain([LEAN_CLIENT]) {
        // Macros run at compile time and link nothing into the crate.
        let tree = [
            "tree",
            "--package",
            package,
            "--edges",
            "normal,no-proc-macro",
            "--prefix",
            "none",
        ];
        let lean = (package == LEAN_CLIENT).then_some("--no-default-features");
        let linked = Cargo::new(workspace, tree.into_iter().chain(lean)).output()?;
        let excess = excess(package, &linked);
        println!(
            "{package}: {} crates linked, {} too many",
            names(&linked).len(),
            excess.len()
        );
        complaints.extend(
            excess
                .iter()
                .map(|name| format!("{package} must not link `{name}`")),
        );
    }
    if complaints.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{}: take it out, or make the case for it in xtask/src/checks/purity.rs",
        complaints.join(", ")
    ))
}

/// The names in a dependency tree printed without indentation, one `name vVERSION ..` per line.
fn names(tree: &str) -> BTreeSet<&str> {
    tree.lines()
        .filter_map(|line| line.split_whitespace().next())
        .collect()
}

fn excess<'t>(package: &str, tree: &'t str) -> Vec<&'t str> {
    let allowed = |name: &str| {
        name == package
            || name == "rm-core"
            || CORE.contains(&name)
            || BESIDE.contains(&(package, name))
            || (package == LEAN_CLIENT && LEAN.contains(&name))
    };
    names(tree)
        .into_iter()
        .filter(|name| !allowed(name))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runtime_in_the_tree_of_the_core_is_refused() {
        let tree = "rm-core v0.1.0 (/x/rm-core)\nslab v0.4.12\ntokio v1.54.1\nmio v1.0.0\nslab v0.4.12 (*)\n";
        assert_eq!(excess("rm-core", tree), ["mio", "tokio"]);
    }

    #[test]
    fn a_lean_client_may_link_tokio_but_not_the_programs() {
        let tree = "rm-net v0.1.0\nrm-node v0.1.0\ntokio v1.54.1\nrm-cli v0.1.0\nclap v4.6.7\n";
        assert_eq!(excess("rm-net", tree), ["clap", "rm-cli"]);
    }

    #[test]
    fn a_lock_type_may_link_the_core_but_not_the_network() {
        let tree = "rm-rwlock v0.1.0\nrm-core v0.1.0\nsmallvec v1.16.5\nrm-net v0.1.0\n";
        assert_eq!(excess("rm-rwlock", tree), ["rm-net"]);
        let tree = tree.replace("smallvec", "tokio");
        assert_eq!(excess("rm-rwlock", &tree), ["rm-net"]);
        let tree = tree.replace("rm-rwlock", "rm-types");
        assert_eq!(excess("rm-types", &tree), ["rm-net", "tokio"]);
    }
}
