//! Checks that every command in the documentation is still valid.
//!
//! No command is executed. Our own programs parse the arguments with `--help` appended, which makes
//! them exit. Cargo arguments are compared with the manifests.

use std::fs;
use std::process::Command;

use cargo_metadata::Package;
use clap::CommandFactory as _;
use clap::error::ErrorKind;
use rm_test_support::built;

use super::pages::{TEST_LISTS, manual_pages};
use crate::workspace::Workspace;
use crate::{Cli, manual, packages};

#[test]
fn every_documented_command_is_valid() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let packages = packages::all(&workspace).expect("cargo reads the manifests");
    let mut files = manual_pages(workspace.root());
    files.push(workspace.root().join("README.md"));
    files.extend(TEST_LISTS.map(|list| workspace.root().join(list)));
    files.sort();

    let mut documents = generated_pages();
    for file in files {
        let text = fs::read_to_string(&file).expect("a document is text");
        documents.push((file.display().to_string(), text));
    }

    let mut seen = Vec::new();
    let mut problems = Vec::new();
    for (name, text) in &documents {
        for words in commands(text) {
            let result = match (&*words[0], &words[1..]) {
                ("cargo", [task, args @ ..]) if task == "xtask" => parsed_here(args),
                ("cargo", args) => known_to_cargo(args, &packages),
                (program, args) => parsed_by(program, args),
            };
            if let Err(reason) = result {
                problems.push(format!("{name}: {}: {reason}", words.join(" ")));
            }
            seen.push(words.into_iter().next());
        }
    }
    for program in PROGRAMS {
        assert!(
            seen.contains(&Some(program.into())),
            "no {program} was found"
        );
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Returns the name and the text of each page that the programs generate.
fn generated_pages() -> Vec<(String, String)> {
    let [rmctl, _rmd] = ["rmctl", "rmd"].map(built::program);
    let help = manual::help_sections(&rmctl).expect("the programs run");
    let schemas = manual::json_page(&rmctl).expect("the program runs");

    // Three spaces separate an example from its description.
    let mut commands = String::new();
    for line in help.lines() {
        commands += line.trim_start().split("   ").next().unwrap_or_default();
        commands.push('\n');
    }
    vec![("--help".into(), commands), ("schema".into(), schemas)]
}

const PROGRAMS: [&str; 3] = ["cargo", "rmctl", "rmd"];

/// Extracts the cargo, `rmctl` and `rmd` commands from code blocks and inline code, split into
/// words.
fn commands(text: &str) -> Vec<Vec<String>> {
    let mut lines = Vec::new();
    for (index, part) in text.split("```").enumerate() {
        if index % 2 == 1 {
            lines.extend(part.lines().map(str::to_owned));
            continue;
        }
        for paragraph in part.split("\n\n") {
            let quoted = paragraph.split('`').skip(1).step_by(2);
            lines.extend(quoted.map(|line| line.replace('\n', " ")));
        }
    }
    let words = lines.iter().filter_map(|line| shlex::split(line));
    let commands = words.flat_map(|words| {
        let parts = words.split(|word| ["&&", "|", "&", ";"].contains(&&**word));
        parts.map(meant).collect::<Vec<_>>()
    });
    let is_ours = |words: &Vec<String>| words.first().is_some_and(|it| PROGRAMS.contains(&&**it));
    commands.filter(is_ours).collect()
}

/// Normalizes a documented command. Strips the prompt and leading variable assignments, fills in
/// the placeholders `N` and `ID`, keeps optional flags such as `[--flag N]`, and drops `[NAME]` and
/// `..`.
fn meant(words: &[String]) -> Vec<String> {
    let words = words
        .iter()
        .skip_while(|word| *word == "$" || word.contains('='));
    let is_optional =
        |word: &str| word.starts_with('[') && !word.starts_with("[-") && word.ends_with(']');
    let words = words.filter(|word| *word != ".." && !is_optional(word));
    let filled = words.map(|word| match word.trim_matches(['[', ']']) {
        "N" => "1",
        "ID" => "00000000000000000000000000000001",
        word => word,
    });
    filled.map(str::to_owned).collect()
}

/// Truncates the arguments at `--` and appends `--help`.
fn with_help(args: &[String]) -> Vec<&str> {
    let end = args
        .iter()
        .position(|arg| arg == "--")
        .unwrap_or(args.len());
    let before = args[..end].iter().map(String::as_str);
    before.chain(["--help"]).collect()
}

fn parsed_here(args: &[String]) -> Result<(), String> {
    let args = [vec!["xtask"], with_help(args)].concat();
    match Cli::command().try_get_matches_from(args) {
        Err(error) if error.kind() != ErrorKind::DisplayHelp => Err(error.to_string()),
        _ => Ok(()),
    }
}

fn parsed_by(program: &str, args: &[String]) -> Result<(), String> {
    let output = Command::new(built::program(program))
        .args(with_help(args))
        .output();
    let output = output.map_err(|error| error.to_string())?;
    let error = String::from_utf8_lossy(&output.stderr);

    // `rmctl lock` refuses `--help` after a name, but only if it has accepted all other words.
    if output.status.success() || error.contains("--help cannot follow a name") {
        return Ok(());
    }
    Err(error.into_owned())
}

/// Checks that the packages, targets and features named in the arguments exist.
fn known_to_cargo(args: &[String], packages: &[Package]) -> Result<(), String> {
    let named = |flags: &[&str]| -> Vec<&str> {
        let pairs = args.windows(2).filter(|pair| flags.contains(&&*pair[0]));
        pairs.flat_map(|pair| pair[1].split(',')).collect()
    };
    let chosen = named(&["-p", "--package"]);
    if let Some(name) = chosen
        .iter()
        .find(|name| packages.iter().all(|it| it.name != **name))
    {
        return Err(format!("package {name} was not found"));
    }
    let is_chosen =
        |package: &&Package| chosen.is_empty() || chosen.contains(&package.name.as_str());
    let chosen: Vec<&Package> = packages.iter().filter(is_chosen).collect();
    for kind in ["bin", "example", "test"] {
        for name in named(&[&format!("--{kind}")]) {
            let mut targets = chosen.iter().flat_map(|package| &package.targets);
            if !targets.any(|target| target.is_kind(kind.into()) && target.name == name) {
                return Err(format!("there is no {kind} {name}"));
            }
        }
    }
    let has = |name: &&str| {
        chosen
            .iter()
            .any(|package| package.features.contains_key(*name))
    };
    match named(&["--features"]).into_iter().find(|name| !has(name)) {
        Some(name) => Err(format!("there is no feature {name}")),
        None => Ok(()),
    }
}
