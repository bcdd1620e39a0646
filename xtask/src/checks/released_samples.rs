//! The `released-samples` step, which compiles the Rust samples of the [`baseline`] release against
//! the working tree.
//!
//! The samples are the example programs, and the code blocks of the manual and the API pages. Each
//! becomes a test target of a crate outside the workspace. That crate's [`MANIFEST`] also lists the
//! exempt samples, and the programs around the blocks that do not compile alone.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::oldest_deps::{read, write};
use crate::cargo::Cargo;
use crate::release::baseline;
use crate::report::Report;
use crate::workspace::{Workspace, git};

const MANIFEST: &str = "tests/outside/samples.toml";

/// Git pathspecs for the manual, and for the sources of the stable crates' API pages.
const PAGES: &str = "README.md docs/*.md loom-tests/src rm-cli/src/daemon.rs rm-core/src \
    extras/dlm/src extras/file/src rm-net/node/src rm-net/src rm-rwlock/src rm-types/src \
    extras/*.md :!rm-core/src/exchange";

/// Git pathspecs for the example programs that the manual mentions.
const EXAMPLES: &str = "extras/dlm/examples loom-tests/tests/models/seats.rs rm-net/examples \
    rm-rwlock/examples rm-types/examples tests/integrations/examples tests/orders/src";

/// The table `package.metadata` of the [`MANIFEST`].
#[derive(Debug)]
struct Metadata {
    exempt: BTreeMap<String, String>,
    contexts: BTreeMap<String, String>,
}

impl Metadata {
    fn parse(manifest: &str) -> Result<Self, toml::de::Error> {
        let table = &manifest.parse::<toml::Table>()?["package"]["metadata"];
        Ok(Self {
            exempt: table["exempt"].clone().try_into()?,
            contexts: table["contexts"].clone().try_into()?,
        })
    }
}

/// The root file of each program to compile, by the name of its sample.
type Programs = BTreeMap<String, PathBuf>;

pub(crate) fn run(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    let manifest = read(&workspace.root().join(MANIFEST))?;
    let metadata = Metadata::parse(&manifest).map_err(|error| format!("{MANIFEST}: {error}"))?;
    let changelog = read(&workspace.root().join("CHANGELOG.md"))?;
    check_reasons(&metadata.exempt, &changelog)?;

    let source = baseline::extract(workspace, report)?;
    let programs = programs(workspace, &source, &metadata)?;
    let (models, others) = programs.into_iter().partition(|(name, _)| needs_loom(name));

    let manifest = manifest.replace("ROOT", &workspace.root().to_string_lossy());
    let plain = check(workspace, "plain", &manifest, &others)?;
    let plain = plain.env("CARGO_TARGET_DIR", workspace.target(""));
    let loom = check(workspace, "loom", &manifest, &models)?;
    let loom = loom.flags("--cfg rm_loom", &workspace.target("loom"));
    plain.run(report).and(loom.run(report)).map_err(|error| {
        format!("{error}; restore the item, or list the sample as exempt in {MANIFEST}")
    })
}

/// Fails unless an "Upgrading" section that is newer than the baseline has each exemption's reason.
fn check_reasons(exempt: &BTreeMap<String, String>, changelog: &str) -> Result<(), String> {
    let heading = format!("\n## {}\n", baseline::VERSION);
    let (newer, _) = changelog.split_once(&heading).unwrap_or((changelog, ""));
    let sections = newer.split("\n##");
    let upgrading = sections.filter_map(|section| section.strip_prefix("# Upgrading\n"));
    let upgrading = without_spaces(&String::from_iter(upgrading));

    for (sample, reason) in exempt {
        if reason.trim().is_empty() || !upgrading.contains(&without_spaces(reason)) {
            return Err(format!(
                "cannot exempt {sample}: CHANGELOG.md lacks \"{reason}\" under \"Upgrading\""
            ));
        }
    }
    Ok(())
}

/// Returns the programs that cover all samples except the exempt ones. The programs for code blocks
/// are written next to their pages in `source`.
fn programs(workspace: &Workspace, source: &Path, metadata: &Metadata) -> Result<Programs, String> {
    let mut programs = Programs::new();
    let mut examples = String::new();
    for file in files(workspace, "^", EXAMPLES)? {
        examples += &without_spaces(&read(&source.join(&file))?);
        if is_crate_root(&file) && !metadata.exempt.contains_key(&file) {
            programs.insert(file.clone(), source.join(file));
        }
    }

    for page in files(workspace, "```", PAGES)? {
        let mut context = metadata.contexts.get(&page).cloned().unwrap_or_default();
        let mut texts = BTreeMap::new();
        for (line, code) in code_blocks(&page, &read(&source.join(&page))?) {
            let name = format!("{page}:{line}");
            let is_exempt = metadata.exempt.contains_key(&name);
            // An excerpt compiles as part of its example, and is exempt together with it.
            let is_excerpt = examples.contains(&without_spaces(&code));

            let placeholder = format!("{{{{{line}}}}}");
            if context.contains(&placeholder) {
                context = context.replace(&placeholder, if is_exempt { "" } else { &code });
            } else if !is_exempt && !is_excerpt {
                texts.insert(name, with_main(&code));
            }
        }
        if !context.is_empty() {
            texts.insert(page, context);
        }

        for (name, text) in texts {
            let file = source.join(format!("{}.rs", name.replace(':', "-")));
            write(&file, &text)?;
            programs.insert(name, file);
        }
    }
    Ok(programs)
}

/// Returns the baseline's files in `paths` that have a line that matches `pattern`.
fn files(workspace: &Workspace, pattern: &str, paths: &str) -> Result<Vec<String>, String> {
    let mut grep = vec!["grep", "--name-only", pattern, baseline::COMMIT, "--"];
    grep.extend(paths.split(' '));
    let prefix = format!("{}:", baseline::COMMIT);
    let files = git(workspace.root(), &grep)?.into_iter();
    Ok(files.map(|file| file.replace(&prefix, "")).collect())
}

fn is_crate_root(example: &str) -> bool {
    let (folder, file) = example.rsplit_once('/').unwrap_or_default();
    ["lib.rs", "main.rs", "mod.rs", "seats.rs"].contains(&file) || folder.ends_with("/examples")
}

fn needs_loom(sample: &str) -> bool {
    sample.starts_with("loom-tests/") && !sample.starts_with("loom-tests/src/app/")
}

/// Returns the Rust blocks of a Markdown file or of a Rust file's doc comments, by the line of the
/// opening fence.
fn code_blocks(file: &str, text: &str) -> BTreeMap<usize, String> {
    // `Client` and `Node` share their examples, which create the receiver in this line.
    let text = text.replace(
        "#[doc = $example]",
        "/// let locks = rm_net::Client::in_process();",
    );
    let lines = text.lines().map(str::trim_start).map(|line| {
        let comment = line.strip_prefix("///").or(line.strip_prefix("//!"));
        match file.ends_with(".rs") {
            true => comment.unwrap_or_default().trim_start(),
            false => line,
        }
    });

    let mut blocks = BTreeMap::new();
    let mut lines = lines.zip(1..);
    while let Some((line, number)) = lines.next() {
        let Some(tags) = line.strip_prefix("```") else {
            continue;
        };
        let body = lines.by_ref().map(|(line, _)| line);
        let code = String::from_iter(body.take_while(|line| *line != "```").map(reveal));
        if tags.is_empty() || tags == "no_run" || tags.starts_with("rust") {
            blocks.insert(number, code);
        }
    }
    blocks
}

/// Returns a line of a code block without rustdoc's marker for hidden lines.
fn reveal(line: &str) -> String {
    match line.strip_prefix("# ") {
        // Such a line only runs the example, with a fixture that users never see.
        Some(hidden) if hidden.contains("::doc::") => String::new(),
        hidden => format!("{}\n", hidden.unwrap_or(line)),
    }
}

/// Wraps `code` in a function, as rustdoc does.
fn with_main(code: &str) -> String {
    if code.contains("fn main(") {
        code.to_owned()
    } else if code.trim_end().ends_with("(())") {
        format!("fn main() -> Result<(), impl std::fmt::Debug> {{\n{code}}}\n")
    } else {
        format!("fn main() {{\n{code}}}\n")
    }
}

/// Returns `text` without its whitespace and comment lines.
fn without_spaces(text: &str) -> String {
    let lines = text.lines().filter(|it| !it.trim_start().starts_with("//"));
    lines.flat_map(str::split_whitespace).collect()
}

/// Creates a crate with a test target for each program, and returns the command that checks it.
fn check(
    workspace: &Workspace,
    name: &str,
    manifest: &str,
    programs: &Programs,
) -> Result<Cargo, String> {
    let mut manifest = manifest.to_owned();
    for (sample, file) in programs {
        let name = sample.replace(['/', '.', ':'], "-");
        manifest += &format!("\n[[test]]\nname = '{name}'\npath = '{}'\n", file.display());
    }
    println!("{} programs in the {name} build", programs.len());

    let folder = workspace.target("samples").join(name);
    fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    write(&folder.join("Cargo.toml"), &manifest)?;
    // Starting from our lock file keeps new releases of dependencies out of the result.
    let lock_file = read(&workspace.root().join("Cargo.lock"))?;
    write(&folder.join("Cargo.lock"), &lock_file)?;
    let cargo = Cargo::in_folder(&folder, ["check", "--tests", "--keep-going"]);
    Ok(cargo.env("CARGO_INCREMENTAL", "0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_must_be_under_upgrading_in_a_newer_release() {
        let changelog = format!(
            "# Changelog\n\n## Next\n\n### Upgrading\n\n- `a` is\n  gone.\n\n### Added\n\n- `b`\n\n\
             ## {}\n\n### Upgrading\n\n- `c` is gone.\n",
            baseline::VERSION
        );
        let is_accepted = |reason: &str| {
            let exempt = BTreeMap::from([("README.md:50".into(), reason.into())]);
            check_reasons(&exempt, &changelog).is_ok()
        };
        assert!(is_accepted("`a` is gone"));
        assert!(!is_accepted("`b`"));
        assert!(!is_accepted("`c` is gone"));
        assert!(!is_accepted(""));
    }

    #[test]
    fn only_rust_blocks_are_samples() {
        let page = "```sh\nls\n```\n\n```rust,no_run\nrun();\n```\n";
        let expected = BTreeMap::from([(5, "run();\n".into())]);
        assert_eq!(code_blocks("page.md", page), expected);
    }

    #[test]
    fn doc_comment_sample_includes_its_hidden_lines() {
        let source = "/// ```\n/// # let a = 1;\n/// run(a);\n/// ```\nfn run() {}\n";
        let expected = BTreeMap::from([(1, "let a = 1;\nrun(a);\n".into())]);
        assert_eq!(code_blocks("lib.rs", source), expected);
    }
}
