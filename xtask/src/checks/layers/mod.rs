//! Checks that no module imports from a higher layer, and that the modules in a folder have no
//! import cycles.
//!
//! The order comes from the table under `# Layers` in the documentation of a root module, lowest
//! layer first. A module may import from its own row and from earlier rows. Within every folder
//! below a root, sibling modules must not import each other, directly or indirectly. A subfolder
//! counts as one sibling. A name that a parent module re-exports counts as an import of the module
//! that defines it.

mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, mem};

use self::source::{ItemPath, Source};
use crate::workspace::Workspace;

const CLI: &str = "rm-cli/src/lib.rs";
const CORE: &str = "rm-core/src/lib.rs";
const NODE: &str = "rm-net/node/src/lib.rs";

/// The module trees to check. Each entry has the root file, its module path, and its rules.
const ROOTS: [(&str, &[&str], Rules); 6] = [
    (CLI, &[], Rules::Layers),
    (CORE, &[], Rules::TopLevelLayers),
    ("rm-core/src/runtime/mod.rs", &["runtime"], Rules::Layers),
    (NODE, &[], Rules::Layers),
    ("rm-net/protocol/src/lib.rs", &[], Rules::TopLevelLayers),
    ("rm-net/wire/src/lib.rs", &[], Rules::NoCycles),
];

/// The modules of `rm-core` that only group files. The crate root re-exports their children, so the
/// check treats those as children of the root.
const GROUPS: [&str; 5] = ["admin", "base", "exchange", "resources", "support"];

/// The import cycles that are still tolerated. Each entry has a root file, a parent module, and the
/// child modules that form the cycle. An entry must be removed when its cycle is broken.
const KNOWN_CYCLES: [(&str, &str); 10] = [
    (CLI, "rmctl::doctor: certificates probe"),
    (CLI, "rmctl::lock: acquire environment"),
    (CLI, "rmd::dlm: abandon lost program server"),
    (CLI, "rmd::http: cluster handlers"),
    // The runtime calls a monitor's hooks, and one hook returns a `Domain`.
    (CORE, "crate: monitor runtime"),
    // `Client::transaction` is an inherent method, and a transaction uses its client.
    (NODE, "crate: client objects"),
    (
        NODE,
        "objects: admin client error fencing marks operation server snapshot transaction",
    ),
    (
        NODE,
        "objects::server: database driver owners participants responder submission",
    ),
    (NODE, "transport::tls: recheck stream"),
    (NODE, "upstream: cluster_sessions supervisor"),
];

/// The rules for one module tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rules {
    /// No folder has an import cycle.
    NoCycles,
    /// In addition, the root's children follow its table of layers.
    Layers,
    /// Both rules apply only to the root's children.
    TopLevelLayers,
}

/// The modules of one module tree, keyed by path.
#[derive(Debug, Default)]
struct Modules(BTreeMap<ItemPath, Source>);

/// Fails with a list of the imports that break the rules.
pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    let mut errors = Vec::new();
    for (file, root, rules) in ROOTS {
        let root: ItemPath = root.iter().map(|name| (*name).to_owned()).collect();
        let mut modules = Modules::default();
        let path = workspace.root().join(file);
        modules.load(&path, root.clone())?;
        if file == CORE {
            modules.ungroup(&GROUPS);
        }

        let known = KNOWN_CYCLES.iter().filter(|known| known.0 == file);
        let known: Vec<_> = known.map(|known| known.1).collect();
        let mut found = modules.check_cycles(&known, rules);
        if rules != Rules::NoCycles {
            found.extend(modules.check_order(&root, &layers(&read(&path)?)));
        }

        let (modules, violations) = (modules.0.len(), found.len());
        println!("{file}: {modules} modules, {violations} import violations");
        errors.extend(found.iter().map(|error| format!("{file}: {error}")));
    }
    if errors.is_empty() {
        return Ok(());
    }
    errors.push("move the shared items into a module below the modules that use them".into());
    Err(errors.join("\n       "))
}

fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

/// Returns the row number of each module in the table under `# Layers`.
fn layers(text: &str) -> BTreeMap<String, usize> {
    let section = text.lines().skip_while(|line| *line != "//! # Layers");
    let section = section.skip(1).map_while(|line| line.strip_prefix("//!"));
    let section = section.take_while(|line| !line.starts_with(" #"));
    let cells = section.filter_map(|line| line.strip_prefix(" |")?.split('|').next());
    let mut layers = BTreeMap::new();
    for (row, cell) in cells.enumerate() {
        let names = cell.split('`').skip(1).step_by(2);
        layers.extend(names.map(|name| (name.to_owned(), row)));
    }
    layers
}

impl Modules {
    /// Reads a module and its descendants.
    fn load(&mut self, file: &Path, module: ItemPath) -> Result<(), String> {
        let source = Source::scan(&read(file)?, &module)
            .map_err(|error| format!("cannot parse {}: {error}", file.display()))?;
        let folder = if file.ends_with("lib.rs") || file.ends_with("mod.rs") {
            file.with_file_name("")
        } else {
            file.with_extension("")
        };
        for child in &source.children {
            let candidates = [format!("{child}.rs"), format!("{child}/mod.rs")];
            let mut candidates = candidates.iter().map(|name| folder.join(name));
            // Generated code is declared with `#[path]`, and imports nothing.
            if let Some(file) = candidates.find(|file| file.is_file()) {
                self.load(&file, [&module[..], std::slice::from_ref(child)].concat())?;
            }
        }
        self.0.insert(module, source);
        Ok(())
    }

    /// Replaces each of the root's children in `groups` with its own children.
    fn ungroup(&mut self, groups: &[&str]) {
        let mut children = Vec::new();
        for group in groups {
            let source = self.0.remove(&[(*group).to_owned()][..]);
            children.extend(source.unwrap_or_default().children);
        }

        let strip = |path: &mut ItemPath| {
            if path.len() > 1 && groups.contains(&path[0].as_str()) {
                path.remove(0);
            }
        };
        for (mut module, mut source) in mem::take(&mut self.0) {
            strip(&mut module);
            source.paths.iter_mut().for_each(strip);
            for (_, original) in &mut source.bindings {
                strip(original);
            }
            if module.is_empty() {
                source.children.retain(|name| !groups.contains(&&**name));
                source.children.append(&mut children);
            }
            self.0.insert(module, source);
        }
    }

    /// Returns the module that `importer` depends on when it names `path`.
    fn target<'a>(&'a self, importer: &[String], mut path: &'a [String]) -> &'a [String] {
        // The iteration limit only guards against a `use` that refers to itself.
        for _ in 0..8 {
            let mut lengths = (0..=path.len()).rev();
            let length = lengths.find(|length| self.0.contains_key(&path[..*length]));
            let (module, item) = path.split_at(length.unwrap_or(0));
            // Follow only re-exports by an ancestor of the importer, because only those can hide a
            // dependency between siblings.
            let ancestor = self.0.get(module).filter(|_| importer.starts_with(module));
            let mut bindings = ancestor.into_iter().flat_map(|source| &source.bindings);
            match bindings.find(|(name, _)| Some(name) == item.first()) {
                Some((_, original)) => path = original,
                None => return module,
            }
        }
        path
    }

    /// Returns all imports between sibling modules. Each pair of siblings is mapped to the module
    /// that contains the import.
    fn imports(&self) -> BTreeMap<(&[String], &[String]), &[String]> {
        let mut imports = BTreeMap::new();
        for (importer, source) in &self.0 {
            for path in &source.paths {
                let target = self.target(importer, path);
                // If one path is a prefix of the other, one module contains the other and they are
                // not siblings.
                if let Some(at) = importer.iter().zip(target).position(|(a, b)| a != b) {
                    imports.insert((&importer[..=at], &target[..=at]), &importer[..]);
                }
            }
        }
        imports
    }

    /// Checks the child modules of `root` and their imports against the table of layers.
    fn check_order(&self, root: &[String], layers: &BTreeMap<String, usize>) -> Vec<String> {
        let children = &self.0[root].children;
        let missing = children.iter().filter(|name| !layers.contains_key(*name));
        let missing = missing.map(|name| format!("`{name}` is missing from the table of layers"));
        let unknown = layers.keys().filter(|name| !children.contains(name));
        let unknown = unknown.map(|name| format!("`{name}` is in the table, but is not a module"));
        let mut errors: Vec<_> = missing.chain(unknown).collect();
        let row = |module: &[String]| match module.strip_prefix(root)? {
            [name] => layers.get(name),
            _ => None,
        };
        for ((from, to), importer) in self.imports() {
            if row(from).zip(row(to)).is_some_and(|(from, to)| from < to) {
                let (importer, to) = (importer.join("::"), to.join("::"));
                errors.push(format!("`{importer}` imports `{to}`, a higher layer"));
            }
        }
        errors
    }

    /// Returns an error for each import cycle that is not in `known`, and for each `known` cycle
    /// that no longer exists.
    fn check_cycles(&self, known: &[&str], rules: Rules) -> Vec<String> {
        let mut imports = self.imports();
        imports.retain(|(from, _), _| rules != Rules::TopLevelLayers || from.len() == 1);
        let reachable = |start| {
            let (mut found, mut pending) = (BTreeSet::new(), vec![start]);
            while let Some(module) = pending.pop() {
                let edges = imports.keys().filter(|(from, _)| *from == module);
                pending.extend(edges.map(|edge| edge.1).filter(|to| found.insert(*to)));
            }
            found
        };
        let modules = self.0.keys().map(Vec::as_slice);
        let reachable: BTreeMap<_, _> = modules.map(|it| (it, reachable(it))).collect();
        let mut cycles = BTreeSet::new();
        for (module, others) in &reachable {
            let members = others.iter().filter(|it| reachable[*it].contains(module));
            let members: Vec<_> = members.filter_map(|it| it.last().cloned()).collect();
            let parent = match module {
                _ if members.is_empty() => continue,
                [] | [_] => "crate".to_owned(),
                [parent @ .., _] => parent.join("::"),
            };
            cycles.insert(format!("{parent}: {}", members.join(" ")));
        }
        let new = cycles.iter().filter(|it| !known.contains(&it.as_str()));
        let new = new.map(|cycle| format!("import cycle in {cycle}"));
        let gone = known.iter().filter(|it| !cycles.contains(**it));
        let gone = gone.map(|cycle| format!("this entry of `KNOWN_CYCLES` is outdated: {cycle}"));
        new.chain(gone).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "//! # Layers\n//!\n//! | Modules | Contents |\n//! |---|---|\n\
        //! | `low` | not `high` |\n//! | `high`, `other` | |\n\n\
        mod high; mod low; mod other; pub use self::high::High;";

    /// Returns the violations in a crate with these files. The root file defaults to `ROOT`.
    fn violations(files: &[(&str, &str)], known: &[&str]) -> Vec<String> {
        violations_of(Rules::Layers, files, known)
    }

    fn violations_of(rules: Rules, files: &[(&str, &str)], known: &[&str]) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("low")).unwrap();
        fs::create_dir(folder.path().join("group")).unwrap();
        let defaults = [("lib", ROOT), ("high", ""), ("low", ""), ("other", "")];
        for (name, text) in defaults.iter().chain(files) {
            fs::write(folder.path().join(format!("{name}.rs")), text).unwrap();
        }
        let (mut modules, root) = (Modules::default(), folder.path().join("lib.rs"));
        modules.load(&root, Vec::new()).unwrap();
        modules.ungroup(&["group"]);
        let order = modules.check_order(&[], &layers(&read(&root).unwrap()));
        [order, modules.check_cycles(known, rules)].concat()
    }

    #[test]
    fn a_module_may_import_from_its_own_and_lower_layers() {
        let files = [("high", "use crate::{low::A, other};")];
        assert_eq!(violations(&files, &[]), [""; 0]);
    }

    #[test]
    fn an_import_from_a_higher_layer_fails_even_through_a_re_export() {
        for text in ["use crate::high::High;", "fn f(_: super::super::High) {}"] {
            let files = [("low", "mod part;"), ("low/part", text)];
            let expected = ["`low::part` imports `high`, a higher layer"];
            assert_eq!(violations(&files, &[]), expected);
        }
    }

    #[test]
    fn a_module_in_a_group_belongs_to_its_own_layer() {
        let root = ROOT.replace("mod low;", "mod group; use self::group::low;");
        let files = [
            ("lib", &*root),
            ("group", "pub mod low;"),
            ("group/low", "use crate::high::High;"),
        ];
        let expected = ["`low` imports `high`, a higher layer"];
        assert_eq!(violations(&files, &[]), expected);
    }

    #[test]
    fn the_table_lists_exactly_the_modules() {
        let root = ROOT.replace("mod other;", "mod new;");
        let expected = [
            "`new` is missing from the table of layers",
            "`other` is in the table, but is not a module",
        ];
        assert_eq!(violations(&[("lib", &root)], &[]), expected);
    }

    #[test]
    fn a_cycle_fails_unless_it_is_known() {
        let files = [
            ("low", "mod a; mod b; mod c;"),
            ("low/a", "use super::b;"),
            ("low/b", "use super::c;"),
            ("low/c", "use crate::low::a::A;"),
        ];
        let cycle = "low: a b c";
        let expected = format!("import cycle in {cycle}");
        assert_eq!(violations(&files, &[]), [expected]);
        assert_eq!(violations(&files, &[cycle]), [""; 0]);
        assert_eq!(violations(&[], &[cycle]).len(), 1);
    }

    #[test]
    fn top_level_rules_allow_a_cycle_only_within_a_folder() {
        let files = [
            ("low", "mod a; mod b;"),
            ("low/a", "use super::b;"),
            ("low/b", "use super::a;"),
            ("high", "use crate::other;"),
            ("other", "use crate::high;"),
        ];
        let expected = ["import cycle in crate: high other"];
        assert_eq!(violations_of(Rules::TopLevelLayers, &files, &[]), expected);
    }
}
