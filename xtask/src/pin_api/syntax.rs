//! A printer that turns the types and bounds in rustdoc's JSON output back into Rust.
//!
//! Each function returns `None` if its input mentions an item that is not part of the stable API.

use serde_json::Value;

use super::index::{Index, list, tagged, text};

/// Third-party items that appear in the public API. Each entry has the defining crate, the item's
/// name, and the module that exports it.
const FOREIGN: [(&str, &str, &str); 10] = [
    ("http", "Method", "http"),
    ("http", "Parts", "http::request"),
    ("http", "Request", "http"),
    ("http", "Response", "http"),
    ("proptest", "Strategy", "proptest::strategy"),
    ("serde_core", "Deserialize", "serde"),
    ("serde_core", "Serialize", "serde"),
    ("tower_layer", "Layer", "tower_layer"),
    ("tower_service", "Service", "tower_service"),
    ("tracing", "Span", "tracing"),
];

/// Standard traits that a program cannot rely on. Stable Rust can name only `Drop`.
const IGNORED: &str = "Drop Freeze StructuralPartialEq TrivialClone UnsafeUnpin";

/// The generic parameters and `where` predicates of a check.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Generics {
    pub(super) lifetimes: Vec<String>,
    /// Declarations of type and const parameters.
    pub(super) parameters: Vec<String>,
    pub(super) predicates: Vec<String>,
}

/// A printer for the items of one crate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Printer<'a> {
    pub(super) index: &'a Index,
    pub(super) krate: usize,
    /// The type that replaces `Self`.
    pub(super) this: &'a str,
}

impl Printer<'_> {
    pub(super) fn ty(self, ty: &Value) -> Option<String> {
        let (kind, inner) = tagged(ty);
        let mutable = inner["is_mutable"] == true;
        Some(match kind {
            "resolved_path" => self.path(inner)?,
            "generic" if inner == "Self" => self.this.to_owned(),
            "primitive" if inner == "never" => return None,
            "generic" | "primitive" => text(inner).to_owned(),
            "tuple" if list(inner).len() == 1 => format!("({},)", self.ty(&inner[0])?),
            "tuple" => format!("({})", join(inner, ", ", |ty| self.ty(ty))?),
            "slice" => format!("[{}]", self.ty(inner)?),
            "array" => format!("[{}; {}]", self.ty(&inner["type"])?, text(&inner["len"])),
            "raw_pointer" if mutable => format!("*mut {}", self.ty(&inner["type"])?),
            "raw_pointer" => format!("*const {}", self.ty(&inner["type"])?),
            "impl_trait" => format!("impl {}", self.bounds(inner)?),
            "borrowed_ref" => {
                let lifetime = inner["lifetime"].as_str().map(|name| format!("{name} "));
                let mutable = if mutable { "mut " } else { "" };
                let target = self.ty(&inner["type"])?;
                let is_sum = matches!(tagged(&inner["type"]).0, "dyn_trait" | "impl_trait");
                let target = if is_sum {
                    format!("({target})")
                } else {
                    target
                };
                format!("&{}{mutable}{target}", lifetime.unwrap_or_default())
            }
            "dyn_trait" => {
                let traits = join(&inner["traits"], " + ", |bound| self.trait_bound(bound))?;
                let lifetime = inner["lifetime"].as_str().map(|name| format!(" + {name}"));
                format!("dyn {traits}{}", lifetime.unwrap_or_default())
            }
            "function_pointer" => {
                let inputs = join(&inner["sig"]["inputs"], ", ", |input| self.ty(&input[1]))?;
                let output = self.output(&inner["sig"]["output"])?;
                format!("{}fn({inputs}){output}", binder(&inner["generic_params"]))
            }
            "qualified_path" => {
                let owner = self.ty(&inner["self_type"])?;
                let name = format!("{}{}", text(&inner["name"]), self.args(&inner["args"])?);
                // If the source has `T::Name`, rustdoc omits the trait's arguments, so keep the
                // short form.
                if inner["trait"]["path"] == "" && !owner.contains("::") {
                    format!("{owner}::{name}")
                } else {
                    format!("<{owner} as {}>::{name}", self.path(&inner["trait"])?)
                }
            }
            _ => return None,
        })
    }

    /// Prints a path with its generic arguments.
    pub(super) fn path(self, path: &Value) -> Option<String> {
        let name = match self.index.resolve(self.krate, &path["id"]) {
            Some(item) => self.index.promised.get(&item)?.clone(),
            None => foreign(&self.index.defined_at(self.krate, &path["id"]))?,
        };
        Some(name + &self.args(&path["args"])?)
    }

    fn args(self, args: &Value) -> Option<String> {
        let (kind, inner) = tagged(args);
        if kind == "parenthesized" {
            let inputs = join(&inner["inputs"], ", ", |ty| self.ty(ty))?;
            return Some(format!("({inputs}){}", self.output(&inner["output"])?));
        }
        let args = list(&inner["args"]).iter().map(|arg| match tagged(arg) {
            ("lifetime", name) => Some(text(name).to_owned()),
            ("type", ty) => self.ty(ty),
            // Rustdoc omits the path of a constant such as `NAME_MAX`.
            ("const", value) if text(&value["expr"]).contains('_') => None,
            ("const", value) => Some(text(&value["expr"]).to_owned()),
            _ => None,
        });
        let constraints = list(&inner["constraints"]).iter().map(|constraint| {
            let name = text(&constraint["name"]);
            match tagged(&constraint["binding"]) {
                ("equality", term) => Some(format!("{name} = {}", self.ty(&term["type"])?)),
                (_, bounds) => Some(format!("{name}: {}", self.bounds(bounds)?)),
            }
        });
        Some(angled(
            &args.chain(constraints).collect::<Option<Vec<_>>>()?,
        ))
    }

    fn output(self, ty: &Value) -> Option<String> {
        match ty {
            Value::Null => Some(String::new()),
            ty => Some(format!(" -> {}", self.ty(ty)?)),
        }
    }

    pub(super) fn bounds(self, bounds: &Value) -> Option<String> {
        join(bounds, " + ", |bound| match tagged(bound) {
            ("trait_bound", bound) => self.trait_bound(bound),
            ("outlives", lifetime) => Some(text(lifetime).to_owned()),
            _ => None,
        })
    }

    fn trait_bound(self, bound: &Value) -> Option<String> {
        let maybe = if bound["modifier"] == "maybe" {
            "?"
        } else {
            ""
        };
        let binder = binder(&bound["generic_params"]);
        Some(format!("{binder}{maybe}{}", self.path(&bound["trait"])?))
    }

    /// Returns `outer` extended by the given generics.
    pub(super) fn generics(self, outer: &Generics, generics: &Value) -> Option<Generics> {
        let mut all = outer.clone();
        for parameter in list(&generics["params"]) {
            let name = text(&parameter["name"]);
            let (declarations, bounds) = match tagged(&parameter["kind"]) {
                ("lifetime", inner) => (&mut all.lifetimes, lifetimes(&inner["outlives"])),
                ("type", inner) if inner["is_synthetic"] == true => continue,
                ("type", inner) => (&mut all.parameters, self.bounds(&inner["bounds"])?),
                (_, inner) => {
                    let ty = self.ty(&inner["type"])?;
                    all.parameters.push(format!("const {name}: {ty}"));
                    continue;
                }
            };
            let colon = if bounds.is_empty() { "" } else { ": " };
            declarations.push(format!("{name}{colon}{bounds}"));
        }
        for predicate in list(&generics["where_predicates"]) {
            all.predicates.push(match tagged(predicate) {
                ("bound_predicate", inner) => {
                    let binder = binder(&inner["generic_params"]);
                    let ty = self.ty(&inner["type"])?;
                    format!("{binder}{ty}: {}", self.bounds(&inner["bounds"])?)
                }
                ("lifetime_predicate", inner) => {
                    let outlives = lifetimes(&inner["outlives"]);
                    format!("{}: {outlives}", text(&inner["lifetime"]))
                }
                _ => return None,
            });
        }
        Some(all)
    }
}

/// Returns the public path of an item from the standard library or a third-party crate.
fn foreign(definition: &[&str]) -> Option<String> {
    match definition {
        [.., name] if IGNORED.split(' ').any(|it| it == *name) => None,
        ["core", "sync", "atomic", name] => Some(format!("std::sync::atomic::{name}")),
        ["std", "os", "fd", .., name] => Some(format!("std::os::fd::{name}")),
        ["core", "fmt", "Result"] | ["std", "io", .., "Result"] => {
            Some(format!("std::{}::Result", definition[1]))
        }
        ["std" | "core" | "alloc", module, .., name] => {
            let prelude = "AsRef Box Clone Copy Default Eq Fn FnMut FnOnce From Future Into \
                IntoFuture IntoIterator Iterator Option Ord PartialEq PartialOrd Result Send \
                Sized String Sync TryFrom Unpin Vec";
            let is_in_prelude = prelude.split(' ').any(|item| item == *name);
            Some(if is_in_prelude {
                (*name).to_owned()
            } else {
                format!("std::{module}::{name}")
            })
        }
        [krate, .., name] => {
            let known = FOREIGN.iter().find(|it| (it.0, it.1) == (*krate, *name))?;
            Some(format!("{}::{name}", known.2))
        }
        _ => None,
    }
}

/// Prints `<A, B>`, or nothing for an empty list.
pub(super) fn angled(items: &[String]) -> String {
    match items {
        [] => String::new(),
        items => format!("<{}>", items.join(", ")),
    }
}

/// Prints `for<'a> `, or nothing for an empty list.
fn binder(parameters: &Value) -> String {
    match join(parameters, ", ", |it| Some(text(&it["name"]).to_owned())) {
        Some(names) if !names.is_empty() => format!("for<{names}> "),
        _ => String::new(),
    }
}

fn lifetimes(names: &Value) -> String {
    let names: Vec<_> = list(names).iter().map(text).collect();
    names.join(" + ")
}

fn join(
    items: &Value,
    separator: &str,
    print: impl Fn(&Value) -> Option<String>,
) -> Option<String> {
    let items: Option<Vec<_>> = list(items).iter().map(print).collect();
    Some(items?.join(separator))
}
