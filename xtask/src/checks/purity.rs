//! Checks that the core, the protocol, the lock type crates and a minimal client depend only on
//! allowed crates.
//!
//! The core performs no I/O. This is enforced by keeping runtimes, sockets, clocks and random
//! number generators out of its dependencies. `rm-core/clippy.toml` forbids the standard library's
//! clocks and hash maps. There is a second reason to restrict code that runs under loom: the models
//! cannot see synchronization inside a dependency.

use std::collections::BTreeSet;

use crate::cargo::Cargo;
use crate::workspace::Workspace;

/// All crates that the core may link, including transitive dependencies. A change that adds one
/// must explain why the core remains free of I/O, time, randomness and hidden synchronization.
const CORE: [&str; 11] = [
    "crossbeam-utils",
    // A hash table without a built-in hasher. The core supplies the hashes, so iteration order is
    // deterministic.
    "hashbrown",
    "once_cell",
    "pin-project-lite",
    // The runtime reads this crate's fork counter, which never changes while a process runs. The
    // crate does no I/O unless its `path` feature is enabled, which would link `rustix` and fail
    // this check.
    "rm-process",
    "slab",
    "smallvec",
    "thiserror",
    "tracing",
    "tracing-core",
    "xxhash-rust",
];

/// The crates that `rm-protocol` and its users may link in addition to [`CORE`].
///
/// `sha2` and its dependencies provide the one-way hash that binds a session to its process
/// incarnation (`session/ticket.rs`). They only compute on bytes and detect CPU features.
const PROTOCOL: [&str; 9] = [
    "block-buffer",
    "cfg-if",
    "cpufeatures",
    "crypto-common",
    "digest",
    "generic-array",
    "rm-protocol",
    "sha2",
    "typenum",
];

/// The crates whose dependencies are restricted to the list in `CORE`. A lock type crate may depend
/// on the core but not on the network layer.
const PURE: [&str; 6] = [
    "rm-core",
    "rm-protocol",
    "rm-rwlock",
    "rm-types",
    "rm-dlm",
    "rm-txn",
];

/// Additional allowed dependencies, as (crate, dependency) pairs.
const EXTRA_LINKS: [(&str, &str); 4] = [
    // Bitwise operators for the flags of the classic DLM interface.
    ("rm-dlm", "bitflags"),
    // `rm-dlm` shares its request builder with the other lock types.
    ("rm-dlm", "rm-types"),
    // Only tokio's locks are used, not its runtime. The locks track access to the data in a
    // `Guarded`. No task ever waits on them, so the loom models have nothing to check.
    ("rm-rwlock", "tokio"),
    // The timer thread of process-local locks blocks signals.
    ("rm-rwlock", "libc"),
];

/// The crate that a minimal client depends on.
const LEAN_CLIENT: &str = "rm-net";

/// The crates that a minimal client links in addition to [`CORE`] and [`PROTOCOL`]. Any other
/// dependency belongs behind a feature.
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

/// Maximum number of packages that a minimal client builds, including those for macros.
const LEAN_PACKAGES_MAX: usize = 60;

/// Selections of packages and features, each with the rustls providers that it builds. A second
/// provider would make a program's own TLS setup panic.
const PROVIDERS: [(&str, &[&str]); 5] = [
    (
        "-p rm-net --features etcd,http,objects,opentelemetry,tls-no-provider,top,tower",
        &[],
    ),
    ("-p rm-net --features cli,etcd,tls-aws-lc", &["aws-lc-rs"]),
    ("-p rm-net --features cli,etcd,tls-ring", &["ring"]),
    ("-p rm-cli", &["ring"]),
    ("-p rm-python", &["ring"]),
];

pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    check_links(workspace)?;
    check_client_size(workspace)?;
    check_providers(workspace)
}

/// Returns the tree of the normal dependencies of `selection`.
fn tree_of(workspace: &Workspace, selection: &str) -> Result<String, String> {
    let tree = "tree --edges normal --prefix none --target x86_64-unknown-linux-gnu";
    Cargo::new(workspace, tree.split(' ').chain(selection.split(' '))).output()
}

fn check_client_size(workspace: &Workspace) -> Result<(), String> {
    let tree = tree_of(workspace, "-p rm-net")?;
    let versions = tree
        .lines()
        .map(|line| Vec::from_iter(line.split(' ').take(2)));
    let count = versions.collect::<BTreeSet<_>>().len();

    println!("{LEAN_CLIENT}: {count} packages built");
    if count > LEAN_PACKAGES_MAX {
        return Err(format!(
            "{LEAN_CLIENT} may build at most {LEAN_PACKAGES_MAX} packages"
        ));
    }
    Ok(())
}

fn check_providers(workspace: &Workspace) -> Result<(), String> {
    for (selection, expected) in PROVIDERS {
        let tree = tree_of(workspace, selection)?;
        let is_provider = |name: &&str| ["aws-lc-rs", "ring"].contains(name);
        let found = Vec::from_iter(names(&tree).into_iter().filter(is_provider));
        if found != expected {
            return Err(format!(
                "`{selection}` builds {found:?} instead of {expected:?}"
            ));
        }
    }
    Ok(())
}

/// Fails if one of the `PURE` crates or a minimal client links a crate that is not allowed for it.
fn check_links(workspace: &Workspace) -> Result<(), String> {
    let mut problems = Vec::new();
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
            // The lists are for this target. On Arm, for example, `cpufeatures` links `libc`.
            "--target",
            "x86_64-unknown-linux-gnu",
        ];
        let linked = Cargo::new(workspace, tree).output()?;
        let excess = excess(package, &linked);
        println!(
            "{package}: {} crates linked, {} too many",
            names(&linked).len(),
            excess.len()
        );
        problems.extend(
            excess
                .iter()
                .map(|name| format!("{package} must not link `{name}`")),
        );
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{}; remove the dependency, or justify it in xtask/src/checks/purity.rs",
        problems.join(", ")
    ))
}

/// Returns the crate names in the output of `cargo tree`. Each line must have the form
/// `name vVERSION ..`, without indentation.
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
            || EXTRA_LINKS.contains(&(package, name))
            || (["rm-protocol", LEAN_CLIENT].contains(&package) && PROTOCOL.contains(&name))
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
    fn core_may_not_link_a_runtime() {
        let tree = "rm-core v0.1.0 (/x/rm-core)\nslab v0.4.12\ntokio v1.54.1\nmio v1.0.0\nslab v0.4.12 (*)\n";
        assert_eq!(excess("rm-core", tree), ["mio", "tokio"]);
    }

    #[test]
    fn a_lock_type_may_not_link_the_protocol() {
        let tree = "rm-rwlock v0.1.0\nrm-core v0.1.0\nrm-protocol v0.1.0\n";
        assert_eq!(excess("rm-rwlock", tree), ["rm-protocol"]);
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
