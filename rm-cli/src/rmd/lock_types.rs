//! Parses the lock types that an operator declares in a TOML file.
//!
//! ```toml
//! [[lock-type]]
//! name = "journal"
//! id = 5001
//! modes = [
//!     { name = "Read", access = "read", conflicts = ["Append"] },
//!     { name = "Append", access = "write", conflicts = ["Read"] },
//! ]
//! ```
//!
//! The file has the content of `lock_type!`, and an invalid table gets the macro's error. Types are
//! added only at startup: a member can open a lock only from the ledger that it received when it
//! became the lock's root.

use std::fmt::Display;
use std::path::Path;

use rm_core::id::TypeId;
use rm_core::modes::{DeclaredType, MODES_MAX, ModeDescription, ModeTable};
use rm_core::resource::FIRST_CUSTOM_ID;
use rm_node::internal::{OBJECT_TYPE_NAME, TypeList};
use serde::Deserialize;
use toml::Spanned;

use super::settings::DaemonSettings;
use crate::io::exit::Failure;
use crate::io::text_file;

/// Maximum number of types in a file.
const TYPES_MAX: usize = 128;
/// Maximum length of the name of a type or mode, in bytes. A whole table then fits in a denial.
const NAME_BYTES_MAX: usize = 56;

const SYNTAX: &str = "a type is a [[lock-type]] section with the keys name, id and modes, and a \
                      mode is { name = \"Read\", access = \"read\", conflicts = [\"Write\"] }";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TypesFile {
    #[serde(default, rename = "lock-type")]
    types: Vec<TypeSection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TypeSection {
    name: Spanned<String>,
    id: Spanned<u32>,
    modes: Vec<ModeEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ModeEntry {
    name: Spanned<String>,
    access: ModeAccess,
    conflicts: Vec<Spanned<String>>,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum ModeAccess {
    Read,
    Write,
}

/// A valid lock type from the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileType {
    id: TypeId,
    name: String,
    table: ModeTable,
}

/// The resource types of a server.
pub(super) struct ResourceTypes {
    /// The types of the program itself.
    pub(super) built_in: TypeList,
    /// The types that the file declares.
    pub(super) declared: Vec<FileType>,
    /// The types from both sources, which rules can refer to.
    pub(super) all: TypeList,
}

impl ResourceTypes {
    /// Adds the types from the file that the settings name, if any, to `built_in`.
    pub(super) fn load(settings: &DaemonSettings, built_in: TypeList) -> Result<Self, Failure> {
        let declared = load(settings, &built_in)?;
        let mut all = built_in.clone();
        for kind in &declared {
            let valid = DeclaredType::new(kind.id, &kind.name, &kind.table);
            all.register(valid.expect("the table was checked"));
        }
        Ok(Self {
            built_in,
            declared,
            all,
        })
    }
}

/// An error at a byte offset of the file.
struct Mistake(usize, String);

impl Mistake {
    fn at<T>(place: &Spanned<T>, error: impl Display) -> Self {
        Self(place.span().start, error.to_string())
    }
}

/// Reads the file that the settings name, if any. `built_in` has the types of the program itself.
pub(super) fn load(
    settings: &DaemonSettings,
    built_in: &TypeList,
) -> Result<Vec<FileType>, Failure> {
    let Some(path) = &settings.args.lock_types else {
        return Ok(Vec::new());
    };
    let hint = "specify another file with --lock-types or RM_LOCK_TYPES";
    let text = settings.locate("lock-types", text_file::read(path, "lock types", hint))?;
    parse(path, &text, built_in)
}

fn parse(path: &Path, text: &str, built_in: &TypeList) -> Result<Vec<FileType>, Failure> {
    let failure = |Mistake(at, error)| text_file::mistake(path, text, at, &error);
    let file: TypesFile = toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        failure(Mistake(at, error.message().into())).hint(SYNTAX)
    })?;
    if file.types.is_empty() {
        return Err(failure(Mistake(0, "the file declares no lock type".into())).hint(SYNTAX));
    }
    let mut types = Vec::new();
    for section in &file.types {
        let checked = section.check(&types, built_in);
        types.push(checked.map_err(|it| failure(it).hint("see docs/tutorial/lock-type.md"))?);
    }
    Ok(types)
}

impl TypeSection {
    fn check(&self, earlier: &[FileType], built_in: &TypeList) -> Result<FileType, Mistake> {
        let (id, name) = (TypeId(*self.id.get_ref()), check_name(&self.name)?);
        if earlier.len() == TYPES_MAX {
            let error = format!("a file can declare at most {TYPES_MAX} types");
            return Err(Mistake::at(&self.name, error));
        }
        if name.parse::<u32>().is_ok() {
            let error = "the name of a type must not be a number, which tools take for an ID";
            return Err(Mistake::at(&self.name, error));
        }
        let is_taken = name == OBJECT_TYPE_NAME || built_in.id_of(name).is_some();
        if is_taken || earlier.iter().any(|it| it.name == name) {
            let error = format!("there is already a type `{name}`; choose another name");
            return Err(Mistake::at(&self.name, error));
        }
        if id < FIRST_CUSTOM_ID {
            let error = "IDs below 1024 are reserved for built-in types; choose a higher one";
            return Err(Mistake::at(&self.id, error));
        }
        let other = earlier.iter().find(|it| it.id == id).map(|it| &*it.name);
        if let Some(other) = other.or(built_in.name_of(id)) {
            let error = format!("the type `{other}` already has this ID; choose another one");
            return Err(Mistake::at(&self.id, error));
        }
        let (name, table) = (name.into(), self.table()?);
        Ok(FileType { id, name, table })
    }

    fn table(&self) -> Result<ModeTable, Mistake> {
        let index_of = |name: &str| self.modes.iter().position(|it| it.name.get_ref() == name);
        if self.modes.is_empty() {
            return Err(Mistake::at(&self.name, "a type needs at least one mode"));
        }
        let mut table = ModeTable::default();
        // One surplus mode makes the table invalid.
        for mode in self.modes.iter().take(MODES_MAX + 1) {
            let name = check_name(&mode.name)?;
            if index_of(name) != Some(table.0.len()) {
                let error = format!("the mode `{name}` is defined twice; rename one of them");
                return Err(Mistake::at(&mode.name, error));
            }
            let mut conflicts = 0;
            for other in &mode.conflicts {
                let Some(index) = index_of(other.get_ref()) else {
                    let error = format!(
                        "`{name}` conflicts with `{}`, which is not a mode of this type",
                        other.get_ref().escape_debug()
                    );
                    return Err(Mistake::at(other, error));
                };
                conflicts |= 1 << (index % MODES_MAX);
            }
            table.0.push(ModeDescription {
                name: name.into(),
                is_read_only: mode.access == ModeAccess::Read,
                conflicts,
            });
        }
        table.check().map_err(|error| {
            let row = error.mode().and_then(index_of);
            Mistake::at(row.map_or(&self.name, |row| &self.modes[row].name), error)
        })?;
        Ok(table)
    }
}

fn check_name(name: &Spanned<String>) -> Result<&str, Mistake> {
    let text = name.get_ref();
    let is_visible = |it: char| it.is_alphanumeric() || it.is_ascii_punctuation();
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(is_visible) {
        return Ok(text);
    }
    let start: String = text.chars().take(NAME_BYTES_MAX).collect();
    let error = format!(
        "{start:?} is not a valid name: use 1 to {NAME_BYTES_MAX} bytes of letters, digits and \
         ASCII punctuation, without spaces"
    );
    Err(Mistake::at(name, error))
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    const JOURNAL: &str = r#"[[lock-type]]
name = "journal"
id = 5001
modes = [
    { name = "Read", access = "read", conflicts = ["Append"] },
    { name = "Append", access = "write", conflicts = ["Read"] },
]
"#;

    fn error(text: &str) -> String {
        let parsed = parse(Path::new("t"), text, &TypeList::default());
        parsed.expect_err(text).error
    }

    #[test]
    fn each_mistake_is_reported_with_its_line() {
        for (old, new, expected) in [
            (
                "[\"Read\"]",
                "[]",
                "t:5: invalid conflict table: `Read` conflicts with `Append`, but",
            ),
            (
                "\"write\"",
                "\"read\"",
                "t:2: invalid conflict table: every mode is `read`",
            ),
            (
                "[\"Read\"]",
                "[\"read\"]",
                "t:6: `Append` conflicts with `read`, which is not a mode",
            ),
            ("\"write\"", "\"rw\"", "t:6: unknown variant `rw`"),
            ("5001", "9", "t:3: IDs below 1024 are reserved"),
            ("5001", "-1", "t:3: invalid value"),
            ("journal", "path", "t:2: there is already a type `path`"),
            (
                "journal",
                "my journal",
                "t:2: \"my journal\" is not a valid name",
            ),
            (
                "journal",
                "12",
                "t:2: the name of a type must not be a number",
            ),
            ("Append", "Read", "t:6: the mode `Read` is defined twice"),
            ("lock-type", "lock_type", "t:1: unknown field `lock_type`"),
        ] {
            let error = error(&JOURNAL.replace(old, new));
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn file_without_types_or_type_without_modes_is_rejected() {
        assert_eq!(error("# none\n"), "t:1: the file declares no lock type");
        let error = error("[[lock-type]]\nname = 't'\nid = 2000\nmodes = []");
        assert_eq!(error, "t:2: a type needs at least one mode");
    }

    #[test]
    fn two_types_cannot_share_an_id() {
        let error = error(&format!("{JOURNAL}{}", JOURNAL.replace("journal", "log")));
        assert!(
            error.starts_with("t:10: the type `journal` already has this ID"),
            "{error}"
        );
    }

    #[test]
    fn seventeenth_mode_is_rejected() {
        let mut modes = String::new();
        for n in 0..17 {
            writeln!(
                modes,
                "{{ name = 'M{n}', access = 'write', conflicts = ['M{n}'] }},"
            )
            .unwrap();
        }
        let error = error(&format!(
            "[[lock-type]]\nname = 't'\nid = 2000\nmodes = [{modes}]"
        ));
        assert!(error.contains("more than 16 modes"), "{error}");
    }

    #[test]
    fn number_of_types_is_limited() {
        let one = |n: usize| {
            JOURNAL
                .replace("journal", &format!("t{n}"))
                .replace("5001", &(2000 + n).to_string())
        };
        let file = |count| (0..count).map(one).collect::<String>();
        assert!(parse(Path::new("t"), &file(TYPES_MAX), &TypeList::default()).is_ok());
        assert!(error(&file(TYPES_MAX + 1)).contains("at most 128 types"));
    }
}
