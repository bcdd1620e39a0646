//! Generates compile-time checks for each kind of public item. Each check is one self-contained
//! Rust item on one line.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::index::{Index, is_hidden, list, tagged, text};
use super::syntax::{Generics, Printer, angled};

/// Returns the checks for all documented paths in the crate `name`.
pub(super) fn of_crate(index: &Index, name: &str) -> BTreeSet<String> {
    let prefix = format!("{name}::");
    let mut checks = Checks::default();
    let mut imports: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for path in index.paths.iter().filter(|path| path.starts_with(&prefix)) {
        let before = checks.lines.len();
        if let Some((id, _)) = index.promised.iter().find(|(_, first)| *first == path) {
            let printer = Printer {
                index,
                krate: id.krate,
                this: "",
            };
            checks.item(printer, path, index.item(*id));
        }
        // A path needs its own check only if no check of the item names it.
        if !checks.lines[before..].iter().any(|it| it.contains(path)) {
            let (module, name) = path
                .rsplit_once("::")
                .expect("a path starts with its crate");
            imports.entry(module).or_default().push(name);
        }
    }

    let imports = imports.into_iter();
    let imports = imports.map(|(module, names)| format!("use {module}::{{{}}};", names.join(", ")));
    imports.chain(checks.lines).collect()
}

/// The checks generated up to this point.
#[derive(Debug, Default)]
struct Checks {
    lines: Vec<String>,
}

impl Checks {
    /// Adds a check. If `check` is `None`, prints a warning that `member` is not covered.
    fn add(&mut self, owner: &str, member: &Value, check: Option<String>) {
        match check {
            Some(check) => self.lines.push(check),
            None => eprintln!("not pinned: {owner} {}", text(&member["name"])),
        }
    }

    fn item(&mut self, printer: Printer<'_>, path: &str, item: &Value) {
        let (kind, inner) = tagged(&item["inner"]);
        match kind {
            "function" | "constant" | "static" => {
                let check = value(printer, &Generics::default(), path, item);
                self.add(path, item, check);
            }
            "struct" | "enum" => {
                self.shape(printer, path, item);
                self.implementations(printer, path, inner, &inner["impls"]);
            }
            "trait" => {
                self.trait_items(printer, path, inner);
                self.implementations(printer, path, inner, &inner["implementations"]);
            }
            // An alias omits the bounds of its type parameters, which a check would need.
            "type_alias" if arguments(&inner["generics"], false).is_empty() => {
                let lifetimes = angled(&arguments(&inner["generics"], true));
                if let Some(ty) = printer.ty(&inner["type"]) {
                    let head = format!("fn f{lifetimes}(a: Box<{path}{lifetimes}>) -> Box<{ty}>");
                    self.lines.push(format!("{head} {{ a }}"));
                }
            }
            _ => {}
        }
    }

    /// Adds a check for the public fields of a struct or the variants of an enum.
    fn shape(&mut self, printer: Printer<'_>, path: &str, item: &Value) {
        let definition = tagged(&item["inner"]).1;
        let this = path.to_owned() + &angled(&arguments(&definition["generics"], true));
        let printer = Printer {
            this: &this,
            ..printer
        };
        let matching = |constructor: &str, fields: &[&Value]| {
            let (mut pattern, mut body) = (String::new(), String::new());
            for (number, field) in fields.iter().enumerate() {
                pattern += &format!("{}: f{number}, ", text(&field["name"]));
                if let Some(ty) = printer.ty(&field["inner"]["struct_field"]) {
                    body += &format!("let _: &{ty} = f{number}; ");
                }
            }
            format!("{constructor} {{ {pattern}.. }} => {{ {body}}} ")
        };

        let mut arms = match &fields(printer, &definition["kind"])[..] {
            [] => String::new(),
            fields => matching(path, fields),
        };
        for variant in visible(printer, &definition["variants"]) {
            let fields = fields(printer, &variant["inner"]["variant"]["kind"]);
            arms += &matching(&format!("{path}::{}", text(&variant["name"])), &fields);
        }
        if !arms.is_empty() {
            let generics = printer.generics(&Generics::default(), &definition["generics"]);
            let (parameter, body) = (
                format!("a: &{this}"),
                format!("match a {{ {arms}_ => {{}} }}"),
            );
            self.add(
                path,
                item,
                generics.map(|it| check(&it, &parameter, "", &body)),
            );
        }
    }

    fn trait_items(&mut self, printer: Printer<'_>, path: &str, definition: &Value) {
        let printer = Printer {
            this: "This",
            ..printer
        };
        let bound = format!(
            "{path}{}",
            angled(&arguments(&definition["generics"], true))
        );
        let outer = Generics {
            parameters: vec![format!("This: {bound}")],
            ..Generics::default()
        };
        let generics = printer.generics(&outer, &definition["generics"]);
        for member in visible(printer, &definition["items"]) {
            let name = format!("<This as {bound}>::{}", text(&member["name"]));
            let check = generics.as_ref();
            let check = check.and_then(|generics| value(printer, generics, &name, member));
            self.add(path, member, check);
        }
    }

    /// Adds checks for inherent methods and constants, and for trait implementations, including
    /// auto traits.
    fn implementations(
        &mut self,
        printer: Printer<'_>,
        path: &str,
        definition: &Value,
        blocks: &Value,
    ) {
        let mut traits: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for block in visible(printer, blocks) {
            let block = &block["inner"]["impl"];
            if !block["blanket_impl"].is_null() || block["is_negative"] == true {
                continue;
            }
            let this = printer.ty(&block["for"]).unwrap_or_default();
            let printer = Printer {
                this: &this,
                ..printer
            };
            let generics = generics_of(printer, definition, block).filter(|_| !this.is_empty());
            if block["trait"].is_null() {
                for member in visible(printer, &block["items"]) {
                    let name = format!("<{this}>::{}", text(&member["name"]));
                    let check = generics.as_ref();
                    let check = check.and_then(|generics| value(printer, generics, &name, member));
                    self.add(path, member, check);
                }
            } else if let (Some(generics), Some(bound)) = (generics, implemented(printer, block)) {
                let key = (generics, this.clone());
                traits.entry(key).or_default().insert(bound);
            }
        }
        for ((generics, this), bounds) in traits {
            let bounds = Vec::from_iter(bounds).join(" + ");
            // A return type cannot elide lifetimes here.
            let bounds = bounds.replace('&', "&'_ ").replace("&'_ '", "&'");
            let result = format!(" -> Box<impl ?Sized + {}>", bounds.replace("'_", "'static"));
            self.lines
                .push(check(&generics, &format!("a: Box<{this}>"), &result, "a"));
        }
    }
}

/// Returns the trait of an `impl` block, with the block's associated types as constraints.
fn implemented(printer: Printer<'_>, block: &Value) -> Option<String> {
    let mut bound = printer.path(&block["trait"])?;
    for item in visible(printer, &block["items"]) {
        if let Some(ty) = printer.ty(&item["inner"]["assoc_type"]["type"]) {
            let start = bound.strip_suffix('>');
            let start = start.map_or(format!("{bound}<"), |start| format!("{start}, "));
            bound = format!("{start}{} = {ty}>", text(&item["name"]));
        }
    }
    Some(bound)
}

/// Returns the generics of an `impl` block of the type or trait `definition`.
fn generics_of(printer: Printer<'_>, definition: &Value, block: &Value) -> Option<Generics> {
    let own = printer.generics(&Generics::default(), &block["generics"])?;
    if block["is_synthetic"] != true {
        return Some(own);
    }
    // For auto traits, rustdoc omits the bounds that the type itself declares.
    let mut all = printer.generics(&Generics::default(), &definition["generics"])?;
    let predicates = own.predicates.iter().filter(|it| !it.ends_with(": ?Sized"));
    all.predicates
        .extend(predicates.map(|it| it.replace(" + ?Sized", "")));
    Some(all)
}

/// Returns the check for a function, a constant or an associated type that `name` refers to.
fn value(printer: Printer<'_>, outer: &Generics, name: &str, item: &Value) -> Option<String> {
    let (kind, inner) = tagged(&item["inner"]);
    let generics = printer.generics(outer, &inner["generics"])?;
    // If a type cannot be written here, the compiler infers it.
    let annotation = |ty| printer.ty(ty).unwrap_or_else(|| "_".into());
    let (parameter, body) = match (kind, tagged(&inner["type"])) {
        ("function", _) => return call(printer, &generics, name, inner),
        ("assoc_type", _) => {
            let own = angled(&arguments(&inner["generics"], true));
            (format!("_: &{name}{own}"), String::new())
        }
        // Check arrays as slices, because lists such as `ALL` may grow.
        (_, ("array", array)) => (
            String::new(),
            format!("let _: &[{}] = &{name};", annotation(&array["type"])),
        ),
        _ => (
            String::new(),
            format!("let _: {} = {name};", annotation(&inner["type"])),
        ),
    };
    Some(check(&generics, &parameter, "", &body))
}

/// Returns the check that calls the function `name`.
fn call(printer: Printer<'_>, generics: &Generics, name: &str, function: &Value) -> Option<String> {
    let (mut parameters, mut values) = (Vec::new(), Vec::new());
    for (input, letter) in list(&function["sig"]["inputs"]).iter().zip('a'..) {
        let ty = printer.ty(&input[1]);
        if ty.is_none() && tagged(&input[1]).0 == "impl_trait" {
            return None;
        }
        values.push(ty.as_ref().map_or("any()".into(), |_| letter.to_string()));
        parameters.extend(ty.map(|ty| format!("{letter}: {ty}")));
    }
    let parameters = parameters.join(", ");

    let explicit = angled(&arguments(&function["generics"], false));
    let separator = if explicit.is_empty() { "" } else { "::" };
    let is_async = function["header"]["is_async"] == true;
    let suffix = if is_async { ".await" } else { "" };
    let call = format!("{name}{separator}{explicit}({}){suffix}", values.join(", "));

    // Only a return type can name the bounds of an `impl Trait`.
    let (result, body) = match printer.ty(&function["sig"]["output"]) {
        Some(ty) if ty.contains("impl ") => (format!(" -> {ty}"), call),
        Some(ty) => (String::new(), format!("let _: {ty} = {call};")),
        None => (String::new(), format!("{call};")),
    };
    let check = check(generics, &parameters, &result, &body);
    Some(if is_async {
        format!("async {check}")
    } else {
        check
    })
}

/// Formats the function that contains a check.
fn check(generics: &Generics, parameters: &str, result: &str, body: &str) -> String {
    let declared = angled(&[&generics.lifetimes[..], &generics.parameters].concat());
    let predicates = generics.predicates.join(", ");
    let keyword = if predicates.is_empty() { "" } else { " where " };
    format!("fn f{declared}({parameters}){result}{keyword}{predicates} {{ {body} }}")
}

/// Returns the names of the generic parameters that a caller can specify.
fn arguments(generics: &Value, with_lifetimes: bool) -> Vec<String> {
    let is_wanted = |parameter: &&Value| match tagged(&parameter["kind"]) {
        ("lifetime", _) => with_lifetimes,
        (_, inner) => inner["is_synthetic"] != true,
    };
    let parameters = list(&generics["params"]).iter().filter(is_wanted);
    parameters.map(|it| text(&it["name"]).to_owned()).collect()
}

/// Returns the public fields of a struct or a variant.
fn fields<'a>(printer: Printer<'a>, kind: &Value) -> Vec<&'a Value> {
    match tagged(kind) {
        ("tuple", fields) => visible(printer, fields),
        (_, named) => visible(printer, &named["fields"]),
    }
}

/// Looks up the items in `ids`, and returns those that are neither private nor hidden.
fn visible<'a>(printer: Printer<'a>, ids: &Value) -> Vec<&'a Value> {
    let items = list(ids).iter();
    let items = items.map(|id| printer.index.local(printer.krate, id));
    items.filter(|it| !it.is_null() && !is_hidden(it)).collect()
}
