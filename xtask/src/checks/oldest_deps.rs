//! The `oldest-deps` step, which adds the libraries to an existing service outside the workspace.
//!
//! The service is in `tests/outside`. It uses each rustls provider in turn, and the minimum
//! version of each dependency of a client. Adding the libraries must replace none of its packages.
//! The step then runs the service, and the tests of `rm_loom::app`, which relies on details of
//! tokio.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use cargo_metadata::DependencyKind;

use crate::cargo::Cargo;
use crate::packages;
use crate::report::Report;
use crate::workspace::Workspace;

/// The crates that a client or its models link.
const LIBRARIES: [&str; 11] = [
    "rm-core",
    "rm-dlm",
    "rm-net",
    "rm-node",
    "rm-process",
    "rm-protocol",
    "rm-rwlock",
    "rm-txn",
    "rm-types",
    "rm-wire",
    "rm-loom",
];

/// The crates that a client links: all [`LIBRARIES`] except `rm-loom`.
const CLIENT: &[&str] = LIBRARIES.split_last().unwrap().1;

/// Dependencies of [`LIBRARIES`] that belong to features that the service does not enable.
const UNUSED: [&str; 11] = [
    "futures-util",
    "hyper-util",
    "opentelemetry",
    "percent-encoding",
    "rusqlite",
    "shuttle",
    "tempfile",
    "tokio-stream",
    "tonic",
    "tonic-prost",
    "tracing-opentelemetry",
];

/// The features that choose the providers of the service and of `rm-net`, with the cases to run.
const BUILDS: [(&str, &[&str]); 3] = [
    (
        "aws-lc,rm-net/tls-no-provider",
        &[
            "own-tls-first",
            "install-first",
            "no-provider",
            "no-tls-1.3",
        ],
    ),
    (
        "aws-lc,rm-net/tls-aws-lc",
        &["own-tls-first", "lock-first", "no-tls-1.3"],
    ),
    (
        "ring,rm-net/tls-ring",
        &["own-tls-first", "lock-first", "no-tls-1.3"],
    ),
];

/// The minimum version of each dependency, by name.
type Minimums = BTreeMap<String, String>;

/// A package in a lock file.
#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
struct LockedPackage {
    name: String,
    version: String,
}

pub(crate) fn run(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let target = workspace.target("outside");
    let cargo = |folder: &Path, args: &[&str]| {
        Cargo::in_folder(folder, args).env("CARGO_TARGET_DIR", &target)
    };

    let client = target.join("client");
    create_service(workspace, &client, CLIENT, report)?;
    let service = target.join("debug/service").display().to_string();
    for (features, cases) in BUILDS {
        cargo(&client, &["build", "--features", features]).run(report)?;
        for case in cases {
            Cargo::installed(workspace, &service, [case]).run(report)?;
        }
    }

    // `rm-loom` raises the minimum of tokio, so its tests need another lock file.
    let models = target.join("models");
    create_service(workspace, &models, &LIBRARIES, report)?;
    let test = "test --no-default-features --no-fail-fast -- --skip stress::";
    cargo(&models, &Vec::from_iter(test.split(' '))).run_tests(report)
}

/// Creates the service in `folder` with the minimum versions of `libraries`, and then adds the
/// libraries.
fn create_service(
    workspace: &Workspace,
    folder: &Path,
    libraries: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    let minimums = minimums(workspace, libraries)?;
    let manifest = manifest(workspace, &minimums)?;

    // Starting from our lock file keeps new releases of indirect dependencies out of the result.
    let lock_file = folder.join("Cargo.lock");
    fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    write(&lock_file, &read(&workspace.root().join("Cargo.lock"))?)?;

    let before = resolve(folder, &with_only(&[], &manifest), report)?;
    let after = resolve(folder, &with_only(libraries, &manifest), report)?;
    check_lock_files(&before, &after)?;

    write(&lock_file, &lower(&read(&lock_file)?, &minimums))?;
    for library in libraries {
        let tree = ["tree", "--depth=1", "--edges=normal", "--prefix=none"];
        let tree = Cargo::in_folder(folder, [&tree[..], &["--package", library]].concat());
        check_versions(library, &tree.output()?, &minimums)?;
    }
    Ok(())
}

/// Returns the minimum versions that the manifests of `libraries` declare. A later library
/// overrides an earlier one.
fn minimums(workspace: &Workspace, libraries: &[&str]) -> Result<Minimums, String> {
    let packages = packages::all(workspace)?;
    let find = |name: &&str| packages.iter().find(|package| package.name == *name);
    let libraries = libraries.iter().filter_map(find);

    let used = libraries
        .flat_map(|library| &library.dependencies)
        .filter(|it| it.kind == DependencyKind::Normal && it.path.is_none())
        .filter(|it| !UNUSED.contains(&it.name.as_str()));
    let mut minimums = Minimums::new();
    minimums.extend(used.map(|it| (it.name.clone(), minimum(&it.req.to_string()))));
    Ok(minimums)
}

/// Returns the lowest version that a requirement such as `^1.2` or `>=0.3.1, <0.5` allows.
fn minimum(requirement: &str) -> String {
    let lower_bound = requirement.split(',').next().unwrap_or_default();
    let numbers = lower_bound.trim_start_matches(['^', '>', '=']).split('.');
    Vec::from_iter(numbers.chain(["0", "0"]).take(3)).join(".")
}

/// Returns the service's manifest, with an exact requirement for each of the `minimums`.
fn manifest(workspace: &Workspace, minimums: &Minimums) -> Result<String, String> {
    let template = read(&workspace.root().join("tests/outside/service.toml"))?;
    let mut manifest = template.replace("ROOT", &workspace.root().to_string_lossy());

    for (name, version) in minimums {
        let placeholder = format!("\n{name} = {{ version = \"MINIMUM\"");
        let pinned = format!("\n{name} = {{ version = \"={version}\"");
        if manifest.contains(&placeholder) {
            manifest = manifest.replace(&placeholder, &pinned);
        } else {
            // A dependency that exists only to pin a version is locked, but never enabled.
            manifest += &format!("{pinned}, optional = true }}");
        }
    }
    Ok(manifest)
}

/// Returns `manifest` without the dependencies on our crates, except for `libraries`.
fn with_only(libraries: &[&str], manifest: &str) -> String {
    let is_kept = |line: &&str| {
        let entry = line.trim_start_matches([' ', '"']);
        !entry.starts_with("rm-") || libraries.iter().any(|library| entry.starts_with(library))
    };
    Vec::from_iter(manifest.lines().filter(is_kept)).join("\n")
}

/// Writes `manifest`, lets cargo make the necessary changes to the lock file, and returns the
/// locked packages.
fn resolve(
    folder: &Path,
    manifest: &str,
    report: &mut Report,
) -> Result<BTreeSet<LockedPackage>, String> {
    write(&folder.join("Cargo.toml"), manifest)?;
    Cargo::in_folder(folder, ["update", "--quiet", "--workspace"]).run(report)?;

    let lock_file = read(&folder.join("Cargo.lock"))?.parse::<toml::Table>();
    let lock_file = lock_file.map_err(|error| format!("the service's Cargo.lock: {error}"))?;
    let packages = lock_file["package"].as_array().into_iter().flatten();
    let packages = packages.map(|package| {
        Some(LockedPackage {
            name: package["name"].as_str()?.into(),
            version: package["version"].as_str()?.into(),
        })
    });
    let packages = packages.collect::<Option<_>>();
    packages.ok_or_else(|| "the service's Cargo.lock has an unexpected format".into())
}

/// Fails if the libraries replaced a package of the service, or added the programs.
fn check_lock_files(
    before: &BTreeSet<LockedPackage>,
    after: &BTreeSet<LockedPackage>,
) -> Result<(), String> {
    let replaced = Vec::from_iter(before.difference(after));
    if !replaced.is_empty() {
        return Err(format!("adding rm-net to a service replaces {replaced:?}"));
    }
    if after.iter().any(|package| package.name == "rm-cli") {
        return Err("a client locks rm-cli; remove `rm-cli?/..` from its features".into());
    }

    println!(
        "{} packages were kept, of now {}",
        before.len(),
        after.len()
    );
    Ok(())
}

/// Returns `lock_file` with the libraries linked to the minimum versions.
///
/// A requirement can span incompatible releases. If another package needs a later release, the lock
/// file has both, and cargo would give the later one to our crates.
fn lower(lock_file: &str, minimums: &Minimums) -> String {
    let mut is_library = false;
    let mut lowered = String::new();
    for line in lock_file.lines() {
        if let Some(name) = line.strip_prefix("name = ") {
            is_library = LIBRARIES.contains(&name.trim_matches('"'));
        }

        // A dependency has the form ` "NAME VERSION",` if several versions are locked.
        let dependency = line.strip_prefix(" \"").and_then(|it| it.split_once(' '));
        match dependency.and_then(|(name, _)| minimums.get_key_value(name)) {
            Some((name, version)) if is_library => lowered += &format!(" \"{name} {version}\","),
            _ => lowered += line,
        }
        lowered.push('\n');
    }
    lowered
}

/// Fails if `tree`, the output of `cargo tree` for `library`, has a version above its minimum.
fn check_versions(library: &str, tree: &str, minimums: &Minimums) -> Result<(), String> {
    for line in tree.lines() {
        if let [name, version, ..] = Vec::from_iter(line.split_whitespace())[..]
            && let Some(minimum) = minimums.get(name)
            && version.strip_prefix('v') != Some(minimum)
        {
            return Err(format!("{library} uses {name} {version}, not {minimum}"));
        }
    }
    Ok(())
}

pub(super) fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

pub(super) fn write(file: &Path, text: &str) -> Result<(), String> {
    fs::write(file, text).map_err(|error| format!("cannot write {}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locked(packages: &[(&str, &str)]) -> BTreeSet<LockedPackage> {
        let packages = packages.iter().map(|&(name, version)| LockedPackage {
            name: name.into(),
            version: version.into(),
        });
        packages.collect()
    }

    #[test]
    fn minimum_is_the_complete_lower_bound() {
        let requirements = ["^2", "^1.47", "^0.2.172", ">=0.3.1, <0.5"];
        let expected = ["2.0.0", "1.47.0", "0.2.172", "0.3.1"];
        assert_eq!(requirements.map(minimum), expected);
    }

    #[test]
    fn libraries_may_only_add_packages_other_than_the_programs() {
        let tokio = ("tokio", "1.47.0");
        let check = |after: &[_]| check_lock_files(&locked(&[tokio]), &locked(after));
        assert!(check(&[tokio, ("rm-net", "0.1.0")]).is_ok());
        assert!(check(&[tokio, ("rm-cli", "0.1.0")]).is_err());
        assert!(check(&[("tokio", "1.54.1")]).is_err());
    }

    #[test]
    fn library_must_use_the_minimum_version() {
        let minimums = Minimums::from([("hashbrown".into(), "0.15.2".into())]);
        let check = |tree| check_versions("rm-core", tree, &minimums);
        assert!(check("rm-core v0.1.0 (/x)\nhashbrown v0.15.2\n").is_ok());
        assert!(check("rm-core v0.1.0 (/x)\nhashbrown v0.17.1\n").is_err());
    }
}
