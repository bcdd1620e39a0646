//! `cargo xtask manual`: builds the three books as one website.
//!
//! | Book | Pages | Place on the website |
//! |---|---|---|
//! | The users' manual | `docs` | The top folder |
//! | The contributors' book | `docs/internals` | `internals` |
//! | The extras | `extras` | `extras` |
//!
//! The task copies the pages into the layout of the website, adds the references that the programs
//! generate, and runs mdBook on each book.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::{Workspace, git};

/// The folders of the books on the website. mdBook empties its output folder, so the top folder
/// comes first.
const BOOKS: [&str; 3] = ["", "internals", "extras"];

/// Git pathspecs for the files of the books.
const SOURCES: [&str; 3] = ["docs", "extras/*.md", "extras/book.toml"];

/// Options for `cargo xtask manual`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Generate the references from the rmd and rmctl in this directory instead of building them
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

pub(crate) fn run(
    workspace: &Workspace,
    options: &Options,
    report: &mut Report,
) -> Result<(), String> {
    if !Cargo::installed(workspace, "mdbook", ["--version"]).succeeds() {
        return Err("cannot build the manual without mdbook; run `cargo install mdbook`".into());
    }
    let rmctl = match &options.programs {
        Some(folder) => folder.join("rmctl"),
        None => Cargo::build(workspace, &["--package", "rm-cli", "--bins"], "rmctl")?.into(),
    };

    let pages = workspace.target("book-pages");
    copy_pages(workspace.root(), &pages)?;
    add_references(&rmctl, &pages.join("reference"))?;

    let website = workspace.target("book");
    for book in BOOKS {
        let (source, output) = (pages.join(book), website.join(book));
        let args = ["build".into(), source, "--dest-dir".into(), output];
        Cargo::installed(workspace, "mdbook", args).run(report)?;
    }
    println!("{}", website.join("index.html").display());
    Ok(())
}

/// Replaces the folder `pages` with a copy of the books' files, in the layout of the website.
fn copy_pages(root: &Path, pages: &Path) -> Result<(), String> {
    if pages.exists() {
        let removed = fs::remove_dir_all(pages);
        removed.map_err(|error| format!("cannot remove {}: {error}", pages.display()))?;
    }

    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    for name in git(root, &[&list[..], &SOURCES].concat())? {
        let contents = fs::read(root.join(&name));
        let mut contents = contents.map_err(|error| format!("cannot read {name}: {error}"))?;
        if Path::new(&name).extension() == Some("md".as_ref()) {
            contents = with_website_links(&String::from_utf8_lossy(&contents)).into_bytes();
        }

        let place = name.strip_prefix("docs/").unwrap_or(&name);
        write(&pages.join(place), &contents)?;
    }
    Ok(())
}

/// Converts the links between `docs` and `extras`. The website has `extras` inside the manual.
fn with_website_links(page: &str) -> String {
    let page = page.replace("../extras/", "extras/");
    page.replace("../docs/", "../")
}

/// Completes the pages on commands and JSON in the folder `reference`.
fn add_references(rmctl: &Path, reference: &Path) -> Result<(), String> {
    let commands = reference.join("commands.md");
    let page = fs::read_to_string(&commands);
    let page = page.map_err(|error| format!("cannot read {}: {error}", commands.display()))?;

    write(&commands, (page + &help_sections(rmctl)?).as_bytes())?;
    write(&reference.join("json.md"), json_page(rmctl)?.as_bytes())
}

/// Returns the help texts of `rmctl`, its commands and the `rmd` in its folder, as Markdown.
pub(crate) fn help_sections(rmctl: &Path) -> Result<String, String> {
    let mut sections = String::new();
    add_help(&mut sections, rmctl, &[])?;
    add_help(&mut sections, &rmctl.with_file_name("rmd"), &[])?;
    Ok(sections)
}

/// Returns the page that describes the JSON output.
pub(crate) fn json_page(rmctl: &Path) -> Result<String, String> {
    output(rmctl, &["schema", "--format", "markdown"])
}

/// Appends a section with the help text of `program COMMAND`, and one for each subcommand.
fn add_help(page: &mut String, program: &Path, command: &[&str]) -> Result<(), String> {
    let help = output(program, &[command, &["--help"]].concat())?;
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let title = [&[&*name], command].concat().join(" ");
    let _ = writeln!(page, "\n## `{title}`\n\n```text\n{help}```");

    for subcommand in subcommands(&help) {
        add_help(page, program, &[command, &[subcommand]].concat())?;
    }
    Ok(())
}

/// Returns the subcommands that a help text lists between its usage line and its options.
fn subcommands(help: &str) -> Vec<&str> {
    let lines = help.lines().skip_while(|line| !line.starts_with("Usage:"));
    let mut names = Vec::new();
    for line in lines.take_while(|line| *line != "Options:") {
        // An argument starts with a bracket, and a continuation line is indented further.
        let entry = line.strip_prefix("  ").unwrap_or_default();
        if entry.starts_with(|first: char| first.is_ascii_lowercase()) {
            names.extend(entry.split(' ').next());
        }
    }
    names
}

/// Returns the standard output of `program ARGS`.
fn output(program: &Path, args: &[&str]) -> Result<String, String> {
    // Help texts show the values of variables, and defaults that depend on the runtime directory.
    let mut command = Command::new(program);
    command.env_clear().env("RUNTIME_DIRECTORY", "/run/rm");

    let line = format!("{} {}", program.display(), args.join(" "));
    match command.args(args).output() {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into()),
        Ok(output) => Err(format!("`{line}` failed: {}", output.status)),
        Err(error) => Err(format!("cannot start `{line}`: {error}")),
    }
}

/// Writes a file, and creates its folder if necessary.
fn write(file: &Path, contents: &[u8]) -> Result<(), String> {
    let created = fs::create_dir_all(file.parent().unwrap_or(file));
    let written = created.and_then(|()| fs::write(file, contents));
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use rm_test_support::built;

    use super::*;

    #[test]
    fn references_cover_the_visible_commands_of_both_programs() {
        let workspace = Workspace::locate().expect("cargo runs this test");
        let folder = tempfile::tempdir().expect("a directory");
        let (pages, reference) = (folder.path(), folder.path().join("reference"));
        copy_pages(workspace.root(), pages).expect("the pages are copied");
        let [rmctl, _rmd] = ["rmctl", "rmd"].map(built::program);
        add_references(&rmctl, &reference).expect("the programs run");

        let page = |name| fs::read_to_string(reference.join(name)).expect("a page");
        let commands = page("commands.md");
        for title in ["rmctl lock", "rmctl txn mark raise", "rmctl schema", "rmd"] {
            assert!(commands.contains(&format!("\n## `{title}`\n")), "{title}");
        }
        assert!(!commands.contains("__demo"));
        assert!(page("json.md").contains("\n## `rmctl hold`\n"));
    }

    #[test]
    fn links_between_the_manual_and_the_extras_follow_the_website() {
        for (in_repository, on_website) in [
            ("(../../extras/README.md)", "(../extras/README.md)"),
            ("(../../docs/README.md)", "(../../README.md)"),
        ] {
            assert_eq!(with_website_links(in_repository), on_website);
        }
    }
}
