//! The steps of the group `platforms`: type checks for other targets, and tests under emulation.

use std::fs;
use std::path::{Path, PathBuf};

use crate::cargo::Cargo;
use crate::report::Report;
use crate::suite::targets::SERVERS;
use crate::workspace::Workspace;

const ARM: &str = "aarch64-unknown-linux-gnu";
const MINGW: &str = "x86_64-pc-windows-gnu";
const MSVC: &str = "x86_64-pc-windows-msvc";
const MUSL: &str = "x86_64-unknown-linux-musl";

const ARM_CC: &str = "aarch64-linux-gnu-gcc";
const MINGW_CC: &str = "x86_64-w64-mingw32-gcc";

/// Each target, with the cargo command that checks it.
const TYPE_CHECKS: [(&str, &str); 4] = [
    // No other step lints the Windows code.
    (
        MSVC,
        "clippy -p rm-portable --bins --tests --features \
         rm-net/dlm,rm-net/opentelemetry,rm-net/tower,rm-net/txn -- -D warnings",
    ),
    // These are the targets of `cargo xtask test` that use the operating system.
    (
        "aarch64-apple-darwin",
        "check -p rm-net -p rm-cli -p rm-file -p rm-tests -p xtask --lib --bins --test files \
         --test conformance --example contender",
    ),
    (ARM, "check -p rm-net -p rm-cli --features cli"),
    (MUSL, "check -p rm-net -p rm-cli --features cli"),
];

/// The Rust toolchain for other targets.
struct CrossToolchain<'a> {
    workspace: &'a Workspace,
    root: PathBuf,
}

impl<'a> CrossToolchain<'a> {
    /// Returns the toolchain from `.ci/install`, or else the current toolchain.
    fn find(workspace: &'a Workspace) -> Result<Self, String> {
        let root = match workspace.tool("cross-rust") {
            Some(root) => root,
            None => {
                let query = Cargo::installed(workspace, "rustc", ["--print", "sysroot"]);
                query.output()?.trim().into()
            }
        };
        Ok(Self { workspace, root })
    }

    /// Returns the command `cargo LINE` for `target`, or `None` if its standard library is missing.
    fn cargo(&self, target: &str, line: &str) -> Option<Cargo> {
        let libraries = self.root.join("lib/rustlib");
        let files = fs::read_dir(libraries.join(target).join("lib"));
        let mut names = files
            .into_iter()
            .flatten()
            .flatten()
            .map(|file| file.file_name());
        let is_prebuilt = names.any(|name| name.to_string_lossy().starts_with("libstd-"));
        let can_build = [MINGW, MUSL].contains(&target) && libraries.join("src").is_dir();
        if !is_prebuilt && !can_build {
            return None;
        }

        // With the feature floor, all targets share the builds of the macros.
        let mut args: Vec<_> = line.split_whitespace().collect();
        args.splice(1..1, ["--target", target, "-p", "rm-feature-floor"]);
        if !is_prebuilt {
            args.insert(1, "-Zbuild-std");
        }

        // `cargo clippy` could find the clippy of another toolchain.
        let tool = |name: &str| self.root.join("bin").join(name).display().to_string();
        let program = if args[0] == "clippy" {
            "cargo-clippy"
        } else {
            "cargo"
        };
        let command = Cargo::installed(self.workspace, &tool(program), args)
            .env("CARGO", tool("cargo"))
            .env("RUSTC", tool("rustc"))
            // `-Zbuild-std` needs this. Changing it between targets would rebuild the macros.
            .env("RUSTC_BOOTSTRAP", "1")
            .env("CARGO_INCREMENTAL", "0")
            .env("CARGO_TARGET_DIR", self.workspace.target("cross"));
        Some(command)
    }

    /// Like [`cargo`](Self::cargo), for a command that links nothing. The C tools are replaced with
    /// stand-ins, so that build scripts need no cross compiler.
    fn check(&self, target: &str, line: &str) -> Option<Cargo> {
        let command = self.cargo(target, line)?;
        let archiver = self.workspace.root().join("xtask/empty-archiver");
        let target = target.replace('-', "_");
        Some(
            command
                .env(&format!("CC_{target}"), "true")
                .env(&format!("AR_{target}"), archiver),
        )
    }
}

/// Type-checks every target, continuing after failures.
pub(crate) fn type_check(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let toolchain = CrossToolchain::find(workspace)?;
    let mut result = Ok(());
    for (target, line) in TYPE_CHECKS {
        result = result.and(match toolchain.check(target, line) {
            Some(check) => check.run(report),
            None => report.missing_tool(format!("the target {target} (.ci/install targets)")),
        });
    }

    match toolchain.check(MSVC, "check -p rm-net --features cli,etcd --keep-going") {
        Some(check) => result.and(expect_one_error(
            check,
            &workspace.target("unix-features.log"),
        )),
        None => result,
    }
}

/// Checks that the features for servers fail on Windows with one error, which names the remedy.
fn expect_one_error(check: Cargo, log: &Path) -> Result<(), String> {
    eprintln!("$ {}", check.line());
    check.env("CARGO_TERM_COLOR", "never").logged(log)?;

    let output = fs::read_to_string(log).unwrap_or_default();
    let is_error = |line: &&str| line.starts_with("error") && !line.contains("could not compile");
    match output.lines().filter(is_error).collect::<Vec<_>>()[..] {
        [only] if only.contains("disable the features") => Ok(()),
        _ => Err(format!(
            "expected one error about features that need Unix; see {}",
            log.display()
        )),
    }
}

/// Runs the tests of `rm-portable` under Wine, and its programs against a Linux server.
pub(crate) fn wine(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let tests = CrossToolchain::find(workspace)?.cargo(MINGW, "test -p rm-portable --tests");
    let missing = "the Windows client (.ci/install wine)";
    let Some(tests) = tests else {
        return report.missing_tool(missing);
    };
    if !has_programs(workspace, &["wine", MINGW_CC]) {
        return report.missing_tool(missing);
    }

    let prefix = workspace.target("wine");
    fs::create_dir_all(&prefix)
        .map_err(|error| format!("cannot create {}: {error}", prefix.display()))?;
    let library = prefix.join("bcryptprimitives.dll").display().to_string();
    let compile = [
        "-shared",
        "tests/portable/bcryptprimitives.c",
        "-o",
        &library,
    ];
    Cargo::installed(workspace, MINGW_CC, compile).run(report)?;

    let in_wine = |command: Cargo| {
        command
            .env("WINEPREFIX", &prefix)
            .env("WINEPATH", &prefix)
            .env("WINEDEBUG", "fixme-all")
            // Do not download .NET or a browser, and do not change the user's desktop menus.
            .env("WINEDLLOVERRIDES", "mscoree,mshtml,winemenubuilder.exe=")
            .env("CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER", "wine")
    };
    let control = |program, flag| in_wine(Cargo::installed(workspace, program, [flag])).succeeds();

    // Start Wine's services first, because they would inherit the pipes of a test.
    control("wineserver", "--persistent=1800");
    control("wineboot", "--init");
    let programs = workspace.target("cross").join(MINGW).join("debug");
    let result = in_wine(tests)
        .run_tests(report)
        .and_then(|()| in_wine(native_tests(workspace, "wine::", &programs)).run_tests(report));
    control("wineserver", "--kill");
    result
}

/// Builds the programs for Arm, and tests them under QEMU.
pub(crate) fn qemu(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let line = "build -p rm-cli --bins --profile demo --no-default-features";
    let build = CrossToolchain::find(workspace)?.cargo(ARM, line);
    let missing = "the Arm programs (.ci/install qemu)";
    let Some(build) = build else {
        return report.missing_tool(missing);
    };
    if !has_programs(workspace, &["qemu-aarch64", ARM_CC]) {
        return report.missing_tool(missing);
    }

    build
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", ARM_CC)
        .run(report)?;

    let programs = workspace.target("cross").join(ARM).join("demo");
    native_tests(workspace, "qemu::", &programs).run_tests(report)
}

/// Builds the container image on a local base image, and takes a lock in it.
pub(crate) fn image(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let base = workspace.tool("base-image");
    let missing = "the container image (.ci/install image)";
    let Some(base) = base else {
        return report.missing_tool(missing);
    };
    if !has_programs(workspace, &["buildah"]) {
        return report.missing_tool(missing);
    }

    native_tests(workspace, "image::", &base).run_tests(report)
}

/// Returns the command that runs a module of `rm-cli/tests/platforms` with the given files.
fn native_tests(workspace: &Workspace, module: &str, files: &Path) -> Cargo {
    let args = [vec!["test"], SERVERS.args(&["--test", "platforms", module])];
    Cargo::new(workspace, args.concat()).env("PLATFORM_FILES", files)
}

fn has_programs(workspace: &Workspace, programs: &[&str]) -> bool {
    programs
        .iter()
        .all(|program| Cargo::installed(workspace, program, ["--version"]).succeeds())
}

/// Returns `true` if one of these steps runs the test target `name` of `package`.
#[cfg(test)]
pub(crate) fn runs(package: &str, name: &str) -> bool {
    package == "rm-portable" || (package, name) == ("rm-cli", "platforms")
}
