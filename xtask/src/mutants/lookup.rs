//! Checks that the test named by a mutant exists.
//!
//! The check reads manifests and source files. Listing the tests with cargo would build the
//! workspace once for each set of features that a mutant names.

use std::fs;

use super::patch::Test;
use crate::packages::{Package, Target};
use crate::test_index::{function_name, tests_under};

/// Cargo flags that take a value.
const VALUE_FLAGS: [&str; 6] = [
    "--bound",
    "--features",
    "--package",
    "--profile",
    "--test",
    "-p",
];

/// Checks that the package and the target of `test` exist, and that its filter selects a test.
///
/// For a filter such as `module::name`, only the last segment is compared with the test names.
pub(super) fn check(test: &Test, packages: &[Package]) -> Result<(), String> {
    let args = test.run();
    let (names, args) = match &args[..] {
        ["xtask", "loom", args @ ..] => (models(packages)?, args),
        [_, args @ ..] => (tests_of_target(args, packages)?, args),
        [] => return Err("no test is named".into()),
    };
    let filter = filter(args).unwrap_or_default();
    let name = filter.rsplit("::").next().unwrap_or_default();
    if names.iter().any(|known| known.contains(name)) {
        Ok(())
    } else {
        Err(format!("no test matches `{filter}`"))
    }
}

/// Returns the first argument that is neither a flag nor the value of a flag.
fn filter<'a>(args: &[&'a str]) -> Option<&'a str> {
    let previous = std::iter::once(&"").chain(args);
    let mut pairs = previous.zip(args);
    let found = pairs.find(|(flag, arg)| !VALUE_FLAGS.contains(flag) && !arg.starts_with('-'));
    found.map(|(_, arg)| *arg)
}

fn value_of<'a>(args: &[&'a str], flags: &[&str]) -> Option<&'a str> {
    let pair = args.windows(2).find(|pair| flags.contains(&pair[0]))?;
    Some(pair[1])
}

fn package<'a>(name: &str, packages: &'a [Package]) -> Result<&'a Package, String> {
    let found = packages.iter().find(|package| package.name == name);
    found.ok_or_else(|| format!("there is no package `{name}`"))
}

/// Returns the names of the tests in the target that the `cargo test` arguments `args` select.
fn tests_of_target(args: &[&str], packages: &[Package]) -> Result<Vec<String>, String> {
    let name = value_of(args, &["-p", "--package"]).ok_or("name a package with `-p`")?;
    let package = package(name, packages)?;
    let features = value_of(args, &["--features"]).into_iter();
    let mut features = features.flat_map(|list| list.split(','));
    if let Some(feature) = features.find(|feature| !package.features.contains(*feature)) {
        return Err(format!("{name} has no feature `{feature}`"));
    }
    if args.contains(&"--lib") {
        return tests_under(&package.folder.join("src"));
    }
    let test = value_of(args, &["--test"]).ok_or("name a target with `--test` or `--lib`")?;
    let is_named = |target: &&Target| target.kind == "test" && target.name == test;
    let target = package.targets.iter().find(is_named);
    let source = &target
        .ok_or_else(|| format!("{name} has no test target `{test}`"))?
        .source;
    if let Some(folder) = source.parent().filter(|_| source.ends_with("main.rs")) {
        return tests_under(folder);
    }
    // Any submodules of `NAME.rs` are in the folder `NAME`.
    let modules = tests_under(&source.with_extension(""))?;
    Ok([tests_under(source)?, modules].concat())
}

/// Returns the names of the loom models. A macro turns each function of the suite into a test.
fn models(packages: &[Package]) -> Result<Vec<String>, String> {
    let folder = &package("rm-loom", packages)?.folder;
    let path = folder.join("src/suite.rs");
    let suite = fs::read_to_string(&path);
    let suite = suite.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let mut names = tests_under(&folder.join("tests"))?;
    names.extend(suite.lines().filter_map(function_name).map(str::to_owned));
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packages;
    use crate::workspace::Workspace;

    fn checked(command: &str) -> Result<(), String> {
        let workspace = Workspace::locate().expect("cargo runs this test");
        let packages = packages::all(&workspace).expect("cargo reads the manifests");
        check(&Test::parse(command).expect("a valid command"), &packages)
    }

    #[test]
    fn a_test_is_found_by_a_part_of_its_name() {
        for command in [
            "test --profile explore -p rm-tests --test failover -- successors_wait",
            "test -p rm-core --features testing --lib deadline_only_moves",
            "test -p rm-net --test workers",
            "xtask loom --bound 2 rw::cancel_races_grant",
        ] {
            assert_eq!(checked(command), Ok(()), "{command}");
        }
    }

    #[test]
    fn a_missing_package_feature_target_or_test_is_reported() {
        for (command, error) in [
            ("test -p gone --lib", "there is no package `gone`"),
            (
                "test -p rm-core --features gone --lib",
                "rm-core has no feature `gone`",
            ),
            (
                "test -p rm-core --test leases",
                "rm-core has no test target `leases`",
            ),
            (
                "test -p rm-net --test workers successors_wait",
                "no test matches `successors_wait`",
            ),
            (
                "xtask loom successors_wait",
                "no test matches `successors_wait`",
            ),
        ] {
            assert_eq!(checked(command), Err(error.into()), "{command}");
        }
    }
}
