//! The check of first lines: each names its file, type or function, and none begins with a question or a pronoun.
//!
//! "Who vanishes, and who rests" says something only to readers who know the file. "Eviction by sampled LRU" says it to
//! everybody, in a list of files too. And in "It got none" nothing stands before the pronoun to which it could refer.

use std::fs;

use crate::quick::git;
use crate::workspace::Workspace;

/// The question words, with which no first line begins.
const QUESTIONS: [&str; 12] = [
    "How", "If", "Until", "What", "When", "Where", "Whether", "Which", "Who", "Whom", "Whose",
    "Why",
];

/// The pronouns with which no first line begins. `This` is not among them: "This node" names something.
const PRONOUNS: [&str; 10] = [
    "It",
    "Its",
    "That",
    "Their",
    "These",
    "They",
    "Those",
    "Whatever",
    "Whichever",
    "Whoever",
];

/// Fails, naming each place, when the first line of a file, type or function begins with a question word or a pronoun.
pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    // Generated types have the comments of their schema.
    let sources = ["*.rs", ":!*/generated.rs"];
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let mut files = git(workspace.root(), &[&list[..], &sources].concat())?;
    // Git also names what was deleted since the last commit.
    files.retain(|file| workspace.root().join(file).is_file());
    let mut complaints = Vec::new();
    for file in &files {
        let text = fs::read_to_string(workspace.root().join(file))
            .map_err(|error| format!("cannot read {file}: {error}"))?;
        let found = refused(&text).into_iter();
        complaints.extend(found.map(|(line, word)| format!("{file}:{line} begins with `{word}`")));
    }
    println!(
        "{} files, {} first lines begin with a question word or a pronoun",
        files.len(),
        complaints.len()
    );
    if complaints.is_empty() {
        return Ok(());
    }
    complaints.push(
        "name the file or type by a noun instead: `The state of ..`, `The reason why ..`, `Tests of ..`; a function by a verb: `Returns ..`".into(),
    );
    Err(complaints.join("\n       "))
}

/// The first lines of files, types and functions that begin with a question word or a pronoun: their numbers, and the word.
fn refused(text: &str) -> Vec<(usize, &str)> {
    let lines: Vec<&str> = text.lines().collect();
    let refusal = |at: usize| {
        let begins = |mark| {
            let is_first = at == 0 || !lines[at - 1].trim_start().starts_with(mark);
            let text = lines[at].trim_start().strip_prefix(mark)?;
            is_first.then_some(text.trim_start())
        };
        let of_item = || begins("///").filter(|_| is_of_item(&lines[at..]));
        let first = begins("//!").or_else(of_item)?;
        let word = first.split(|it: char| !it.is_alphabetic()).next()?;
        let is_refused = QUESTIONS.contains(&word) || PRONOUNS.contains(&word);
        is_refused.then_some((at + 1, word))
    };
    (0..lines.len()).filter_map(refusal).collect()
}

/// Returns whether the comment with which these lines begin belongs to a type or a function.
///
/// The code is formatted: an item is indented as its comment is, and what is inside its attributes is indented deeper.
fn is_of_item(lines: &[&str]) -> bool {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let mut beside = lines.iter().filter(|line| depth(line) == depth(lines[0]));
    let item = beside.find(|line| !line.trim_start().starts_with(['/', '#', ')', ']']));
    // Before the keyword stand the visibility and `const` or `async`, in three words at most.
    let mut words = item
        .into_iter()
        .flat_map(|line| line.split_whitespace().take(4));
    words.any(|word| ["enum", "fn", "struct", "trait", "type"].contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_not_introduced_by_a_question() {
        assert_eq!(refused("//! Who may do what.\n"), [(1, "Who")]);
        assert_eq!(refused("#![no_main]\n\n//! How it ends.\n"), [(3, "How")]);
        assert_eq!(refused("//! Access control: who may do what.\n"), []);
        assert_eq!(refused("//! However it ends.\n"), []);
    }

    #[test]
    fn a_type_is_not_introduced_by_a_question() {
        assert_eq!(
            refused("/// Why it failed.\nenum Reason {}\n"),
            [(1, "Why")]
        );
        let inside = "trait Store {\n    /// What went wrong.\n    type Error;\n}\n";
        assert_eq!(refused(inside), [(2, "What")]);
        let far = "/// Where it is.\n#[derive(Debug)]\n#[expect(\n    dead_code,\n)]\npub(in crate::a) struct Place;\n";
        assert_eq!(refused(far), [(1, "Where")]);
    }

    #[test]
    fn later_lines_and_other_items_may_begin_as_they_like() {
        assert_eq!(refused("//! A guide.\n//!\n//! What to do.\n"), []);
        assert_eq!(
            refused("/// A state.\n/// When it ends, all end.\nstruct State;\n"),
            []
        );
        let field = "struct Peer {\n    /// Whether it is active.\n    is_active: bool,\n}\n\nstruct Other;\n";
        assert_eq!(refused(field), []);
    }

    #[test]
    fn no_first_line_begins_with_a_pronoun() {
        assert_eq!(refused("//! Those that wait.\n"), [(1, "Those")]);
        assert_eq!(
            refused("/// Whoever locks.\nenum Locker {}\n"),
            [(1, "Whoever")]
        );
        assert_eq!(refused("/// Its name.\npub fn name() {}\n"), [(1, "Its")]);
        assert_eq!(refused("/// It's over.\nfn end() {}\n"), [(1, "It")]);
        assert_eq!(
            refused("/// Items in order.\n/// It sorts them.\nfn items() {}\n"),
            []
        );
        assert_eq!(refused("/// This node's name.\nfn name() {}\n"), []);
    }

    #[test]
    fn a_function_is_not_introduced_by_a_question() {
        assert_eq!(
            refused("/// How many there are.\npub const fn count() {}\n"),
            [(1, "How")]
        );
    }
}
