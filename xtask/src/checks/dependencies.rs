//! Checks dependencies against the rules in `deny.toml`.
//!
//! `cargo deny` checks all the rules, but takes many minutes to build. This module therefore checks
//! the offline rules itself: licenses, sources, pre-releases, wildcards and bans. Only a release
//! runs `cargo deny`, which adds the advisories.

use std::path::Path;

use serde_json::Value;
use spdx::{Expression, Licensee, ParseMode};

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

const CRATES_IO: &str = "registry+https://github.com/rust-lang/crates.io-index";

/// Checks every crate in the lock file against `deny.toml`.
pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    let file = workspace.root().join("deny.toml");
    let text = std::fs::read_to_string(&file)
        .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    let rules = Rules::parse(&text).map_err(|reason| format!("{}: {reason}", file.display()))?;

    let metadata = [
        "metadata",
        "--format-version",
        "1",
        "--all-features",
        "--locked",
    ];
    let metadata = Cargo::new(workspace, metadata).output()?;
    let metadata: Value =
        serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = metadata["packages"]
        .as_array()
        .ok_or("cargo metadata lists no packages")?;
    let problems: Vec<String> = packages
        .iter()
        .flat_map(|package| rules.problems(package, workspace.root()))
        .collect();
    println!(
        "{} crates, {} violations of deny.toml",
        packages.len(),
        problems.len()
    );
    if !problems.is_empty() {
        return Err(problems.join("\n       "));
    }
    Ok(())
}

/// Runs `cargo deny`, which downloads the current security advisories.
pub(crate) fn advisories(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !Cargo::new(workspace, ["deny", "--version"]).succeeds() {
        return report.missing_tool(
            "security advisories and yanked crates, as cargo-deny is missing (cargo install \
             --locked cargo-deny)",
        );
    }
    Cargo::new(workspace, ["deny", "check"]).run(report)
}

/// The part of `deny.toml` that is checked here.
#[derive(Debug)]
struct Rules {
    licenses: Vec<Licensee>,
    banned: Vec<(String, String)>,
}

impl Rules {
    fn parse(text: &str) -> Result<Self, String> {
        let table: toml::Table = text.parse().map_err(|error| format!("{error}"))?;
        let list = |section: &str, key: &str| {
            let value = table.get(section).and_then(|section| section.get(key));
            value
                .and_then(toml::Value::as_array)
                .ok_or(format!("[{section}] has no list `{key}`"))
        };
        let mut rules = Self {
            licenses: Vec::new(),
            banned: Vec::new(),
        };
        for license in list("licenses", "allow")? {
            let name = license
                .as_str()
                .ok_or(format!("{license:?} is not a license"))?;
            rules
                .licenses
                .push(Licensee::parse(name).map_err(|error| format!("license {name:?}: {error}"))?);
        }
        for ban in list("bans", "deny")? {
            let text = |key: &str| {
                ban.get(key)
                    .and_then(toml::Value::as_str)
                    .map(str::to_owned)
            };
            let (Some(name), Some(reason)) = (text("crate"), text("reason")) else {
                return Err(format!("a ban needs a `crate` and a `reason`: {ban:?}"));
            };
            rules.banned.push((name, reason));
        }
        Ok(rules)
    }

    /// Returns the rule violations of one package from `cargo metadata`.
    fn problems(&self, package: &Value, root: &Path) -> Vec<String> {
        let name = package["name"].as_str().unwrap_or("?");
        let version = package["version"].as_str().unwrap_or("?");
        let from_crates_io = package["source"].as_str() == Some(CRATES_IO);
        let ours = package["source"].is_null()
            && package["manifest_path"]
                .as_str()
                .is_some_and(|path| Path::new(path).starts_with(root));

        let mut problems = Vec::new();
        let mut refuse = |reason: String| problems.push(format!("{name} {version}: {reason}"));
        if let Err(reason) = self.license_allowed(package["license"].as_str()) {
            refuse(reason);
        }
        if !from_crates_io && !ours {
            refuse("comes from outside crates.io and this workspace".into());
        }
        if is_prerelease(version) {
            refuse("is a pre-release: depend on a released version".into());
        }
        if let Some((_, reason)) = self.banned.iter().find(|(banned, _)| banned == name) {
            refuse(format!("is banned: {reason}"));
        }
        if ours {
            for wildcard in wildcards(package) {
                refuse(format!(
                    "allows any version of `{wildcard}`; specify a version"
                ));
            }
        }
        problems
    }

    fn license_allowed(&self, license: Option<&str>) -> Result<(), String> {
        let Some(license) = license else {
            return Err("declares no license".into());
        };
        // Older crates write `MIT/Apache-2.0`.
        let expression = Expression::parse_mode(license, ParseMode::LAX)
            .map_err(|error| format!("cannot parse license {license:?}: {}", error.reason))?;
        let allowed = expression.evaluate(|needed| {
            self.licenses
                .iter()
                .any(|allowed| allowed.satisfies(needed))
        });
        if allowed {
            Ok(())
        } else {
            Err(format!("license {license:?} is not allowed"))
        }
    }
}

/// Returns `true` if `version` is a pre-release. Only a `-` before the build metadata counts.
fn is_prerelease(version: &str) -> bool {
    version
        .split('+')
        .next()
        .is_some_and(|release| release.contains('-'))
}

/// Returns the package's wildcard dependencies. Path dependencies are exempt.
fn wildcards(package: &Value) -> Vec<&str> {
    let dependencies = package["dependencies"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let any = dependencies
        .iter()
        .filter(|dependency| dependency["req"] == "*" && dependency["path"].is_null());
    any.filter_map(|dependency| dependency["name"].as_str())
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DENY: &str = r#"
        [licenses]
        allow = ["MIT", "Apache-2.0", "Unicode-3.0"]
        [bans]
        deny = [{ crate = "cmake", reason = "only cargo" }]
    "#;

    fn problems(package: &Value) -> Vec<String> {
        Rules::parse(DENY)
            .expect("the rules above are well-formed")
            .problems(package, Path::new("/tree"))
    }

    fn released() -> Value {
        json!({"name": "a", "version": "1.0.0", "source": CRATES_IO, "license": "MIT/Apache-2.0",
               "dependencies": [{"name": "b", "req": "*", "path": null}]})
    }

    #[test]
    fn released_crate_with_an_allowed_license_passes() {
        assert_eq!(problems(&released()), Vec::<String>::new());
    }

    #[test]
    fn license_expression_must_be_satisfiable_by_allowed_licenses() {
        for (license, passes) in [
            ("MIT OR GPL-3.0-only", true),
            ("(MIT OR Apache-2.0) AND Unicode-3.0", true),
            ("MIT AND GPL-3.0-only", false),
            ("Apache-2.0 WITH LLVM-exception", false),
            ("GPL-3.0-only", false),
            ("no such license", false),
        ] {
            let mut package = released();
            package["license"] = license.into();
            assert_eq!(problems(&package).is_empty(), passes, "{license}");
        }
    }

    #[test]
    fn crate_without_a_license_is_rejected() {
        let mut package = released();
        package["license"] = Value::Null;
        assert_eq!(problems(&package), ["a 1.0.0: declares no license"]);
    }

    #[test]
    fn git_and_external_path_crates_are_rejected() {
        let mut package = released();
        package["source"] = "git+https://example.org/a".into();
        assert_eq!(problems(&package).len(), 1);
        package["source"] = Value::Null;
        package["manifest_path"] = "/elsewhere/Cargo.toml".into();
        assert_eq!(problems(&package).len(), 1);
    }

    #[test]
    fn pre_release_is_rejected_but_build_metadata_is_not() {
        for (version, passes) in [("2.0.0-beta.4", false), ("1.2.1+spec-1.1.0", true)] {
            let mut package = released();
            package["version"] = version.into();
            assert_eq!(problems(&package).is_empty(), passes, "{version}");
        }
    }

    #[test]
    fn a_banned_crate_is_refused_with_the_reason() {
        let mut package = released();
        package["name"] = "cmake".into();
        assert_eq!(problems(&package), ["cmake 1.0.0: is banned: only cargo"]);
    }

    #[test]
    fn a_wildcard_is_refused_in_our_own_crates() {
        let mut package = released();
        package["source"] = Value::Null;
        package["manifest_path"] = "/tree/a/Cargo.toml".into();
        assert_eq!(
            problems(&package),
            ["a 1.0.0: allows any version of `b`; specify a version"]
        );
    }

    #[test]
    fn missing_license_list_is_an_error() {
        let error = Rules::parse("[bans]\ndeny = []").expect_err("the license list is missing");
        assert_eq!(error, "[licenses] has no list `allow`");
    }
}
