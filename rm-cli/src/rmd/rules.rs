//! Parses a server's access rules from a TOML file with `[[allow]]` and `[[deny]]` sections.
//!
//! ```toml
//! [[allow]]
//! who = ["spiffe://prod/web-*"]   # an identity, optionally with one * at the start or end
//! what = ["write", "inspect"]     # read, write (implies read), inspect, operate, member
//! names = ["volumes/"]            # name prefixes; default: all names and the server itself
//! types = ["rw-lock"]             # default: all types
//! ```
//!
//! Each error gives the file, the line and a remedy. An unknown word is an error, because it may be
//! a misspelled rule. So is a deny entry that can deny nothing on any server. Other doubtful
//! entries cause warnings: see [`lint`].

use std::fmt::Display;
use std::path::Path;

use rm_core::access::{Action, BadRule, BadRules, OBJECT_TYPE, Rule, Rules};
use rm_core::id::TypeId;
use rm_core::resource::ResourceType as _;
use rm_types::{IdRangeType, PathType, SemaphoreType, SequenceType};
use serde::Deserialize;
use toml::Spanned;

pub(crate) use self::lint::RuleContext;
use self::lint::{Extent, Problem};
use crate::io::exit::Failure;
use crate::io::output::join;
use crate::io::text_file::{self, line_of};
use rm_node::internal::{OBJECT_TYPE_NAME, TypeList};

mod lint;

/// Maximum number of warnings that are reported for one file.
const WARNINGS_MAX: usize = 100;
/// Built-in resource types for which every use counts as a write.
const WRITE_ONLY_TYPES: [&str; 3] = [SemaphoreType::NAME, IdRangeType::NAME, SequenceType::NAME];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    allow: Vec<Spanned<Section>>,
    #[serde(default)]
    deny: Vec<Spanned<Section>>,
}

impl Document {
    /// Returns the offset and the description of the first deny entry that can deny nothing.
    fn useless_deny_entry(&self, context: &RuleContext) -> Option<(usize, String)> {
        let rules = self.deny.iter();
        let found = rules.flat_map(|rule| rule.get_ref().problems(false, context));
        let useless = found.filter(|(_, problem)| problem.extent == Extent::Useless);
        useless.min().map(|(at, problem)| (at, problem.why))
    }

    /// Returns the warnings for all rules in file order, up to [`WARNINGS_MAX`].
    fn warnings(&self, path: &Path, text: &str, context: &RuleContext) -> Vec<String> {
        let allow = self.allow.iter().map(|rule| (rule, true));
        let rules = allow.chain(self.deny.iter().map(|rule| (rule, false)));
        let found = rules.flat_map(|(rule, is_allow)| rule.get_ref().problems(is_allow, context));
        let mut found: Vec<_> = found.map(|(at, problem)| (at, problem.why)).collect();
        found.sort_unstable();
        let path = path.display();
        let omitted = found.len().saturating_sub(WARNINGS_MAX);
        let shown = found.iter().take(WARNINGS_MAX);
        let shown = shown.map(|(at, warning)| format!("{path}:{}: {warning}", line_of(text, *at)));
        let rest = (omitted > 0).then(|| format!("{path}: {omitted} more warnings are omitted"));
        shown.chain(rest).collect()
    }
}

/// One rule, as written in the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    who: Vec<Spanned<String>>,
    what: Vec<Spanned<ActionName>>,
    names: Option<Vec<Spanned<String>>>,
    types: Option<Vec<String>>,
}

impl Section {
    /// Returns the problems of the rule's entries, each with the entry's offset in the file.
    fn problems(&self, is_allow: bool, context: &RuleContext) -> Vec<(usize, Problem)> {
        let list = if is_allow { "[[allow]]" } else { "[[deny]]" };
        let mut found = Vec::new();
        let mut add = |at: usize, entry: &str, key: &str, mut problem: Problem| {
            problem.why = format!(
                "{entry:?} in `{key}` of this {list} rule does not match as intended: {}",
                problem.why
            );
            found.push((at, problem));
        };

        for who in &self.who {
            if let Some(problem) = lint::identity(who.get_ref(), context) {
                add(who.span().start, who.get_ref(), "who", problem);
            }
        }

        let special = [
            (OBJECT_TYPE_NAME, OBJECT_TYPE),
            (PathType::NAME, PathType::ID),
        ];
        let only = special.into_iter().find(|(name, _)| self.has_only(&[name]));
        let only = only.map(|(_, type_id)| type_id);
        for name in self.names.iter().flatten() {
            if let Some(problem) = lint::name(name.get_ref(), only, is_allow, context) {
                add(name.span().start, name.get_ref(), "names", problem);
            }
        }

        for what in &self.what {
            if let Some(problem) = self.action_problem(*what.get_ref(), is_allow) {
                let name = Action::from(*what.get_ref()).name();
                add(what.span().start, name, "what", problem);
            }
        }
        found
    }

    /// Checks an entry in the rule's `what` list.
    fn action_problem(&self, action: ActionName, is_allow: bool) -> Option<Problem> {
        let mut actions = self.what.iter().map(|what| *what.get_ref());
        match action {
            // A rule that lists all permissions for some names still has its intended effect.
            ActionName::Member if self.names.is_some() || self.types.is_some() => {
                Some(Problem::new(
                    "membership concerns the whole server: use a rule without `names` and `types`",
                    actions.all(|other| other == ActionName::Member),
                ))
            }
            ActionName::Read if is_allow && self.has_only(&WRITE_ONLY_TYPES) => {
                let can_write = actions.any(|other| other == ActionName::Write);
                (!can_write).then(|| Problem::new("every use of these types needs \"write\"", true))
            }
            _ => None,
        }
    }

    /// Returns `true` if the rule lists types, and all of them are among `names`.
    fn has_only(&self, names: &[&str]) -> bool {
        let types = self.types.as_ref();
        types.is_some_and(|types| types.iter().all(|name| names.contains(&&**name)))
    }
}

/// An action, as written in the file.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum ActionName {
    Read,
    Write,
    Inspect,
    Operate,
    Member,
}

impl From<ActionName> for Action {
    fn from(word: ActionName) -> Self {
        match word {
            ActionName::Read => Self::Read,
            ActionName::Write => Self::Write,
            ActionName::Inspect => Self::Inspect,
            ActionName::Operate => Self::Operate,
            ActionName::Member => Self::Member,
        }
    }
}

/// Reads the text of a rules file.
pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    let hint = "specify another file with --rules or RM_RULES";
    text_file::read(path, "rules", hint)
}

/// Parses the text of a rules file. Returns the rules and any warnings, each with its file name and
/// line number.
///
/// # Errors
///
/// Fails if a rule is invalid, or if the file has no rules, because such a file would allow
/// nothing.
pub(crate) fn parse(
    path: &Path,
    text: &str,
    types: &TypeList,
    context: &RuleContext,
) -> Result<(Rules, Vec<String>), Failure> {
    let print_error = |at, error: &dyn Display| text_file::mistake(path, text, at, error);
    let document: Document = toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(0, |duration| duration.start);
        print_error(at, &error.message()).hint(
            "a rule is an [[allow]] or [[deny]] section with the keys who and what, and \
             optionally names and types",
        )
    })?;
    if let Some((at, why)) = document.useless_deny_entry(context) {
        return Err(print_error(at, &why).hint("correct or remove the entry, which denies nothing"));
    }
    let warnings = document.warnings(path, text, context);
    let allow_at = Vec::from_iter(document.allow.iter().map(|rule| rule.span().start));
    let rule_of = |section: Spanned<Section>| {
        let at = section.span().start;
        rule(section.into_inner(), types, |error| print_error(at, error))
    };
    let rules_of =
        |sections: Vec<_>| -> Result<Vec<_>, _> { sections.into_iter().map(rule_of).collect() };
    let (allow, deny) = (rules_of(document.allow)?, rules_of(document.deny)?);
    if allow.is_empty() && deny.is_empty() {
        let error = "there are no rules, so this file would deny everything";
        let hint = "add an [[allow]] section, or omit --rules to allow everything";
        return Err(print_error(0, &error).hint(hint));
    }
    let rules = Rules::new(allow, deny).map_err(|bad| {
        let number = match bad {
            BadRules::Twice { number, .. } | BadRules::Unreachable { number, .. } => number,
            _ => 1,
        };
        let at = allow_at.get(number - 1).copied().unwrap_or(0);
        print_error(at, &bad).hint("see docs/operations/security.md")
    })?;
    Ok((rules, warnings))
}

/// Converts a section to a rule. `located` creates a failure that names the section's line.
fn rule(
    section: Section,
    types: &TypeList,
    located: impl Fn(&dyn Display) -> Failure,
) -> Result<Rule, Failure> {
    let invalid = |bad: BadRule| located(&bad).hint("see docs/operations/security.md");
    let what = section
        .what
        .iter()
        .map(|action| Action::from(*action.get_ref()));
    let mut rule = Rule::new(section.who.iter().map(Spanned::get_ref), what).map_err(invalid)?;
    if let Some(names) = &section.names {
        let names = names.iter().map(Spanned::get_ref);
        rule = rule.names(names).map_err(invalid)?;
    }

    if let Some(names) = section.types {
        let unknown = |name: &str| {
            let known = join(types.names().chain([OBJECT_TYPE_NAME]), ", ");
            let error = format!("there is no type '{}'", name.escape_debug());
            located(&error).hint(format!("the types are: {known}"))
        };
        let id = |name: String| types.id_of(&name).ok_or_else(|| unknown(&name));
        let ids: Result<Vec<TypeId>, _> = names.into_iter().map(id).collect();
        rule = rule.types(ids?).map_err(invalid)?;
    }
    Ok(rule)
}

#[cfg(test)]
mod tests {
    use rm_core::access::{Identity, Target};
    use rm_core::id::ResourceKey;

    use super::*;
    use crate::io::exit::Exit;

    fn rules(text: &str) -> Result<Rules, String> {
        let context = RuleContext {
            has_unix_socket: true,
            has_client_ca: true,
            object_servers: None,
        };
        let parsed = parse(
            Path::new("rules.toml"),
            text,
            &TypeList::default(),
            &context,
        );
        parsed.map(|(rules, _)| rules).map_err(|failure| {
            assert_eq!(failure.exit, Exit::CONFIG);
            assert!(failure.hint.is_some(), "{}", failure.error);
            failure.error
        })
    }

    #[test]
    fn file_can_express_all_parts_of_a_rule() {
        let text = "\
[[allow]]
who = [\"unix:uid=1000\"]
what = [\"write\", \"inspect\"]
names = [\"volumes/\"]
types = [\"rw-lock\"]

[[deny]]
who = [\"*\"]
what = [\"read\"]
names = [\"volumes/secret\"]
";
        let rules = rules(text).unwrap();
        let may = |name: &str| {
            let key = ResourceKey::new(name.as_bytes()).unwrap();
            let volume = Target::Resource(TypeId(1), &key);
            rules
                .check(&Identity::unix(1000), Action::Write, volume)
                .is_ok()
        };
        assert!(may("volumes/1") && !may("volumes/secret/1") && !may("other"));
    }

    #[test]
    fn errors_include_the_line_number() {
        let error = |text: &str| rules(text).unwrap_err();
        let one = |keys: &str| error(&format!("\n[[allow]]\n{keys}\n"));
        assert!(error("").starts_with("rules.toml:1: there are no rules"));
        assert!(
            error("[[alow]]\nwho = [\"a\"]\n").starts_with("rules.toml:1: unknown field `alow`")
        );
        let key = one("who = [\"a\"]\nwhat = [\"read\"]\nname = [\"x\"]");
        assert!(
            key.starts_with("rules.toml:5: unknown field `name`"),
            "{key}"
        );
        let word = one("who = [\"a\"]\nwhat = [\"reed\"]");
        assert!(
            word.starts_with("rules.toml:4: unknown variant `reed`"),
            "{word}"
        );
        let kind = one("who = [\"a\"]\nwhat = [\"read\"]\ntypes = [\"mutex\"]");
        assert_eq!(kind, "rules.toml:2: there is no type 'mutex'");
        let star = one("who = [\"a*b\"]\nwhat = [\"read\"]");
        assert!(star.starts_with("rules.toml:2: `a*b` in `who`"), "{star}");
    }

    #[test]
    fn rule_that_allows_nothing_is_reported_with_its_line() {
        let all = "who = [\"*\"]\nwhat = [\"write\", \"read\"]\n";
        let text = format!("[[deny]]\n{all}\n[[allow]]\n{all}");
        let error = rules(&text).unwrap_err();
        assert!(
            error.starts_with("rules.toml:5: [[allow]] rule 1 allows nothing"),
            "{error}"
        );
    }
}
