//! The mutant file format: a comment header that describes the defect and names the test that
//! catches it, followed by a diff for `git apply`.

use std::fs;
use std::path::{Path, PathBuf};

/// A mutant, which is a patch that deliberately introduces one bug.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Patch {
    /// The file's name without `.patch`.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// The header of the file.
    pub(crate) header: Header,
}

/// The header that describes a mutant.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Header {
    /// What the patch breaks, in a sentence.
    pub(crate) what: String,
    /// The cargo arguments that run the test that must fail.
    pub(crate) caught_by: Test,
    /// The protocol or code rule that the patch violates.
    pub(crate) rule: String,
}

/// The cargo arguments for a test, split so that it can also be built without running.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Test {
    task: &'static [&'static str],
    rest: Vec<String>,
}

impl Test {
    /// The cargo subcommands that a mutant may name. Both support `--no-run`. A separate build is
    /// needed to distinguish a mutant that no longer compiles from one that its test catches.
    const TASKS: [&[&str]; 2] = [&["test"], &["xtask", "loom"]];

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let task = Self::TASKS.into_iter().find(|task| words.starts_with(task));
        let task = task.ok_or("`caught-by` must start with `test` or `xtask loom`")?;
        let rest = &words[task.len()..];
        if rest.is_empty() {
            return Err("`caught-by` must name one test".into());
        }
        Ok(Self {
            task,
            rest: rest.iter().map(ToString::to_string).collect(),
        })
    }

    /// Returns the part of the filter that names a function. It is empty for a whole target.
    pub(crate) fn function(&self) -> &str {
        match &self.rest[..] {
            [.., flag, _] if flag == "--test" => "",
            [.., filter] if !filter.starts_with('-') => filter.rsplit("::").next().unwrap_or(""),
            _ => "",
        }
    }

    /// Returns the arguments that run the test.
    pub(crate) fn run(&self) -> Vec<&str> {
        self.task
            .iter()
            .copied()
            .chain(self.rest.iter().map(String::as_str))
            .collect()
    }

    /// Returns the arguments that build the test without running it.
    pub(crate) fn build(&self) -> Vec<&str> {
        let task = self.task.iter().copied();
        task.chain(["--no-run"])
            .chain(self.rest.iter().map(String::as_str))
            .collect()
    }
}

impl Header {
    /// Reads the `# key: value` lines before the diff.
    fn parse(text: &str) -> Result<Self, String> {
        let (mut what, mut caught_by, mut rule) = (None, None, None);
        for line in text.lines().map_while(|line| line.strip_prefix('#')) {
            let (key, value) = line
                .split_once(':')
                .ok_or(format!("`#{line}` is not of the form `# key: value`"))?;
            let slot = match key.trim() {
                "what" => &mut what,
                "caught-by" => &mut caught_by,
                "rule" => &mut rule,
                other => {
                    return Err(format!(
                        "unknown key `{other}`; expected what, caught-by or rule"
                    ));
                }
            };
            if slot.replace(value.trim()).is_some() {
                return Err(format!("`{}` is given twice", key.trim()));
            }
        }
        if !text.lines().any(|line| line.starts_with("+++ ")) {
            return Err("no diff follows the header".into());
        }
        let given = |slot: Option<&str>, key: &str| match slot {
            Some(value) if !value.is_empty() => Ok(value.to_owned()),
            _ => Err(format!("the header has no `# {key}: ..`")),
        };
        let caught_by = Test::parse(&given(caught_by, "caught-by")?)?;
        Ok(Self {
            what: given(what, "what")?,
            caught_by,
            rule: given(rule, "rule")?,
        })
    }
}

/// Reads the mutants in `folder`, sorted by name. Returns only those in `names`, or all of them if
/// `names` is empty.
///
/// # Errors
///
/// Fails if a file is malformed, a name is unknown, or the folder has no mutants. Without any
/// mutants, the check would pass without testing anything.
pub(crate) fn load(folder: &Path, names: &[String]) -> Result<Vec<Patch>, String> {
    let mut patches = Vec::new();
    for path in patch_files(folder)? {
        let name = path
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let text =
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let header =
            Header::parse(&text).map_err(|reason| format!("{}: {reason}", path.display()))?;
        patches.push(Patch { name, path, header });
    }
    patches.sort_by(|a, b| a.name.cmp(&b.name));
    if patches.is_empty() {
        return Err(format!("{} contains no mutants", folder.display()));
    }
    if let Some([a, b]) = patches.windows(2).find(|pair| pair[0].name == pair[1].name) {
        let (a, b) = (a.path.display(), b.path.display());
        return Err(format!("{a} and {b} have the same name; rename one"));
    }
    if let Some(unknown) = names
        .iter()
        .find(|name| patches.iter().all(|patch| patch.name != **name))
    {
        let known: Vec<&str> = patches.iter().map(|patch| patch.name.as_str()).collect();
        return Err(format!(
            "unknown mutant `{unknown}`; the mutants are {}",
            known.join(", ")
        ));
    }
    patches.retain(|patch| names.is_empty() || names.contains(&patch.name));
    Ok(patches)
}

/// Returns the paths of the patches in `folder` and its subfolders.
fn patch_files(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let unreadable = |error| format!("cannot read {}: {error}", folder.display());
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if path.is_dir() {
            files.extend(patch_files(&path)?);
        } else if path.extension().is_some_and(|ending| ending == "patch") {
            files.push(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "# what: credit is granted twice\n\
        # caught-by: test -p rm-core --lib ledger::conserves\n\
        # rule: each credit is in one place: always\n";
    const DIFF: &str = "diff --git a/x b/x\n--- a/x\n+++ b/x\n@@ -1 +1 @@\n-a\n+b\n";

    fn error(header: &str) -> String {
        Header::parse(&format!("{header}{DIFF}")).expect_err("the header is malformed")
    }

    /// Writes a valid mutant to each path, and returns the names of the mutants that are loaded.
    fn loaded(paths: &[&str]) -> Result<Vec<String>, String> {
        let folder = tempfile::tempdir().expect("a directory");
        for path in paths.iter().map(|path| folder.path().join(path)) {
            fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
            fs::write(path, format!("{HEADER}{DIFF}")).expect("a file");
        }
        let patches = load(folder.path(), &[])?;
        Ok(patches.into_iter().map(|patch| patch.name).collect())
    }

    #[test]
    fn mutants_of_all_areas_are_loaded_in_name_order() {
        let names = loaded(&["owner/b.patch", "txn/a.patch", "README.md"]);
        assert_eq!(names, Ok(vec!["a".into(), "b".into()]));
    }

    #[test]
    fn two_mutants_with_the_same_name_are_refused() {
        let error = loaded(&["owner/a.patch", "txn/a.patch"]).expect_err("the name is ambiguous");
        assert!(error.contains("have the same name"), "{error}");
    }

    #[test]
    fn header_fields_are_parsed() {
        let header = Header::parse(&format!("{HEADER}{DIFF}")).expect("the header is well-formed");
        assert_eq!(header.what, "credit is granted twice");
        assert_eq!(header.caught_by.function(), "conserves");
        assert_eq!(header.rule, "each credit is in one place: always");
        assert_eq!(
            header.caught_by.run(),
            ["test", "-p", "rm-core", "--lib", "ledger::conserves"]
        );
    }

    #[test]
    fn build_command_adds_no_run() {
        for (text, build) in [
            ("test -p a b -- --exact", "test --no-run -p a b -- --exact"),
            ("xtask loom cancel", "xtask loom --no-run cancel"),
        ] {
            let test = Test::parse(text).expect("both tasks can be built without a run");
            assert_eq!(test.build().join(" "), build);
            assert_eq!(test.run().join(" "), text);
        }
    }

    #[test]
    fn command_without_no_run_support_is_rejected() {
        for text in ["run -p a", "xtask mutants", "cargo test -p a", "test", ""] {
            assert!(Test::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn missing_duplicate_or_unknown_key_is_reported() {
        assert_eq!(
            error("# what: x\n# caught-by: test a\n"),
            "the header has no `# rule: ..`"
        );
        assert_eq!(
            error("# what:\n# caught-by: test a\n# rule: r\n"),
            "the header has no `# what: ..`"
        );
        assert_eq!(error("# what: x\n# what: y\n"), "`what` is given twice");
        assert_eq!(
            error("# who: x\n"),
            "unknown key `who`; expected what, caught-by or rule"
        );
        assert_eq!(
            error("# what\n"),
            "`# what` is not of the form `# key: value`"
        );
    }

    #[test]
    fn a_header_without_a_diff_is_refused() {
        assert_eq!(
            Header::parse(HEADER),
            Err("no diff follows the header".into())
        );
    }

    #[test]
    fn diff_lines_are_not_parsed_as_header() {
        let text = format!("{HEADER}{DIFF}# what: twice\n");
        assert!(Header::parse(&text).is_ok());
    }
}
