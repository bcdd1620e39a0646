//! Generates compile-time checks for each kind of public item. Each check is one self-contained
//! line of Rust.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::index::{Index, is_hidden, list, tagged, text};
use super::syntax::{Generics, Printer, angled};

/// Returns the checks for all public paths in the crate `name`.
pub(super) fn of_crate(index: &Index, name: &str) -> Vec<String> {
    let prefix = format!("{name}::");
    let mut checks = Checks::default();
    for (id, path) in &index.promised {
        if path.starts_with(&prefix) {
            let printer = Printer {
                index,
                krate: id.krate,
                this: "",
            };
            checks.item(printer, path, index.item(*id));
        }
    }
    // The `runtime` module was called `front` in the first release. That release's `path!` lines
    // already check the old name.
    let lines = checks.lines.into_iter();
    let lines = lines.map(|line| line.replace("rm_core::front::", "rm_core::runtime::"));
    let paths = index.paths.iter().filter(|path| path.starts_with(&prefix));
    let paths = paths.map(|path| format!("path!({path});"));
    lines.chain(paths).collect()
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
                self.shape(printer, path, inner);
                self.implementations(printer, path, inner, &inner["impls"]);
            }
            "trait" => {
                self.trait_items(printer, path, inner);
                self.implementations(printer, path, inner, &inner["implementations"]);
            }
            _ => {}
        }
    }

    /// Adds checks for the public fields of a struct or the variants of an enum.
    fn shape(&mut self, printer: Printer<'_>, path: &str, definition: &Value) {
        let this = format!(
            "{path}{}",
            angled(&arguments(&definition["generics"], true))
        );
        let printer = Printer {
            this: &this,
            ..printer
        };
        let generics = printer.generics(&Generics::default(), &definition["generics"]);
        let matching = |constructor: &str, fields: &[&Value]| {
            let (mut pattern, mut body) = (String::new(), String::new());
            for (number, field) in fields.iter().enumerate() {
                pattern += &format!("{}: f{number}, ", text(&field["name"]));
                if let Some(ty) = printer.ty(&field["inner"]["struct_field"]) {
                    body += &format!("let _: &{ty} = f{number}; ");
                }
            }
            let body = format!("if let {constructor} {{ {pattern}.. }} = a {{ {body}}}");
            Some(check("", generics.as_ref()?, &format!("a: &{this}"), &body))
        };
        for field in fields(printer, &definition["kind"]) {
            self.add(path, field, matching(path, &[field]));
        }
        for variant in visible(printer, &definition["variants"]) {
            let constructor = format!("{path}::{}", text(&variant["name"]));
            let fields = fields(printer, &variant["inner"]["variant"]["kind"]);
            self.add(path, variant, matching(&constructor, &fields));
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
            } else if let (Some(generics), Some(bound)) = (generics, printer.path(&block["trait"]))
            {
                let key = (generics, this.clone());
                traits.entry(key).or_default().insert(bound);
            }
        }
        for ((generics, this), bounds) in traits {
            let bounds = Vec::from_iter(bounds).join(" + ");
            // A return type cannot elide lifetimes here.
            let bounds = bounds.replace('&', "&'_ ").replace("&'_ '", "&'");
            let result = format!("-> Box<impl ?Sized + {}>", bounds.replace("'_", "'static"));
            let head = head(&generics, &format!("a: Box<{this}>"), &result);
            self.lines.push(format!("check!({head} {{ a }});"));
        }
    }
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
    // If a type cannot be written here, use `_` and let the compiler infer it.
    let annotation = |ty| printer.ty(ty).filter(|ty| !ty.contains("impl "));
    let annotation = |ty| annotation(ty).unwrap_or_else(|| "_".into());
    let generics = printer.generics(outer, &inner["generics"])?;
    if kind == "assoc_type" {
        let own = angled(&arguments(&inner["generics"], true));
        return Some(check("", &generics, &format!("_: &{name}{own}"), ""));
    }
    if kind != "function" {
        let body = match tagged(&inner["type"]) {
            // Check arrays as slices, because lists such as `ALL` may grow.
            ("array", array) => format!("let _: &[{}] = &{name};", annotation(&array["type"])),
            _ => format!("let _: {} = {name};", annotation(&inner["type"])),
        };
        return Some(check("", &generics, "", &body));
    }
    let (mut parameters, mut values) = (Vec::new(), Vec::new());
    for (input, letter) in list(&inner["sig"]["inputs"]).iter().zip('a'..) {
        let ty = printer.ty(&input[1]);
        if ty.is_none() && tagged(&input[1]).0 == "impl_trait" {
            return None;
        }
        values.push(ty.as_ref().map_or("any()".into(), |_| letter.to_string()));
        parameters.extend(ty.map(|ty| format!("{letter}: {ty}")));
    }
    let explicit = angled(&arguments(&inner["generics"], false));
    let separator = if explicit.is_empty() { "" } else { "::" };
    let call = format!("{name}{separator}{explicit}({})", values.join(", "));
    let (qualifier, call) = if inner["header"]["is_async"] == true {
        ("async ", call + ".await")
    } else {
        ("", call)
    };
    let body = match &inner["sig"]["output"] {
        Value::Null => format!("{call};"),
        output => format!("let _: {} = {call};", annotation(output)),
    };
    Some(check(qualifier, &generics, &parameters.join(", "), &body))
}

fn check(qualifier: &str, generics: &Generics, parameters: &str, body: &str) -> String {
    let head = head(generics, parameters, "");
    format!("check!({qualifier}{head} {{ {body} }});")
}

/// Formats the signature of the function that contains a check.
fn head(generics: &Generics, parameters: &str, result: &str) -> String {
    let declared = angled(&[&generics.lifetimes[..], &generics.parameters].concat());
    let mut head = format!("fn f{declared}({parameters}) {result}");
    if !generics.predicates.is_empty() {
        head = format!(
            "{} where {}",
            head.trim_end(),
            generics.predicates.join(", ")
        );
    }
    head.trim_end().to_owned()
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
