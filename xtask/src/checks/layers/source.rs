//! Finds the module declarations and the crate-internal paths in a Rust file.
//!
//! Code under `#[cfg(test)]` is skipped.

use std::mem;

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Ident, UseTree};

/// A module path relative to the crate root, or the path of an item in such a module.
pub(super) type ItemPath = Vec<String>;

/// The result of scanning one file.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// The modules that the file declares with `mod name;`.
    pub(super) children: Vec<String>,
    /// Every path that starts with `crate`, `super` or `self`, made absolute.
    pub(super) paths: Vec<ItemPath>,
    /// The names that top-level `use` declarations bind, with their absolute paths.
    pub(super) bindings: Vec<(String, ItemPath)>,
}

impl Source {
    /// Scans the text of the file that defines `module`.
    pub(super) fn scan(text: &str, module: &[String]) -> syn::Result<Self> {
        let mut scanner = Scanner {
            module: module.into(),
            ..Scanner::default()
        };
        scanner.visit_file(&syn::parse_file(text)?);
        Ok(scanner.source)
    }
}

/// A visitor that builds a [`Source`].
#[derive(Default)]
struct Scanner {
    source: Source,
    /// The current module, which may be an inline module.
    module: ItemPath,
    /// The nesting depth of the current node. A top-level item has depth 1.
    depth: usize,
    /// Whether the current node is under `#[cfg(test)]`.
    is_test: bool,
}

impl Scanner {
    /// Records a crate-internal path, and returns its absolute form. Ignores any other path.
    fn add_path(&mut self, segments: &[Ident]) -> Option<ItemPath> {
        let [first, _, ..] = segments else {
            return None;
        };
        if self.is_test || !["crate", "self", "super"].iter().any(|name| first == name) {
            return None;
        }
        let mut path = self.module.clone();
        for segment in segments {
            match segment.to_string().as_str() {
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                "self" => {}
                name => path.push(name.into()),
            }
        }
        self.source.paths.push(path.clone());
        Some(path)
    }

    /// Records each leaf of a `use` tree that follows `prefix`.
    fn add_use(&mut self, prefix: &[Ident], tree: &UseTree) {
        let with = |last: &Ident| [prefix, std::slice::from_ref(last)].concat();
        let (segments, alias) = match tree {
            UseTree::Path(it) => return self.add_use(&with(&it.ident), &it.tree),
            UseTree::Group(it) => return it.items.iter().for_each(|it| self.add_use(prefix, it)),
            UseTree::Name(it) => (with(&it.ident), None),
            UseTree::Rename(it) => (with(&it.ident), Some(it.rename.to_string())),
            // A glob imports its module, and binds no name.
            UseTree::Glob(it) => {
                return drop(self.add_path(&with(&Ident::new("self", it.star_token.span))));
            }
        };
        if let Some(path) = self.add_path(&segments).filter(|_| self.depth == 1) {
            let name = alias.or_else(|| path.last().cloned()).unwrap_or_default();
            self.source.bindings.push((name, path));
        }
    }
}

/// Defines the visitors of the nodes that can have `#[cfg(test)]`. The attribute ends with its node.
macro_rules! conditional_nodes {
    ($($visit:ident: $node:ident),*) => {$(
        fn $visit(&mut self, node: &syn::$node) {
            let outer = (self.depth, self.is_test);
            self.depth += 1;
            visit::$visit(self, node);
            (self.depth, self.is_test) = outer;
        }
    )*};
}

impl Visit<'_> for Scanner {
    conditional_nodes!(
        visit_arm: Arm, visit_expr: Expr, visit_field: Field, visit_field_pat: FieldPat,
        visit_field_value: FieldValue, visit_fn_arg: FnArg, visit_impl_item: ImplItem,
        visit_item: Item, visit_stmt: Stmt, visit_trait_item: TraitItem, visit_variant: Variant
    );

    fn visit_attribute(&mut self, attribute: &syn::Attribute) {
        if let syn::Meta::List(list) = &attribute.meta {
            let condition = list.tokens.to_string().replace(' ', "");
            self.is_test |= list.path.is_ident("cfg")
                && (condition == "test" || condition.starts_with("all(test,"));
        }
        visit::visit_attribute(self, attribute);
    }

    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        self.module.push(item.ident.to_string());
        visit::visit_item_mod(self, item);
        let name = self.module.pop();
        if item.content.is_none() && !self.is_test {
            self.source.children.extend(name);
        }
    }

    fn visit_use_tree(&mut self, tree: &UseTree) {
        self.add_use(&[], tree);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let segments = path.segments.iter().map(|it| it.ident.clone());
        self.add_path(&Vec::from_iter(segments));
        visit::visit_path(self, path);
    }

    /// Ignores a visibility such as `pub(in crate::a)`, which imports nothing.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}

    /// Finds the paths in the arguments of a macro or an attribute, which `syn` does not parse.
    fn visit_token_stream(&mut self, tokens: &TokenStream) {
        let (mut path, mut colons) = (Vec::new(), 0);
        for token in tokens.clone() {
            match token {
                TokenTree::Punct(it) if it.as_char() == ':' => {
                    colons += 1;
                    continue;
                }
                TokenTree::Ident(it) if colons == 2 => path.push(it),
                TokenTree::Ident(it) => drop(self.add_path(&mem::replace(&mut path, vec![it]))),
                TokenTree::Group(it) => self.visit_token_stream(&it.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
            colons = 0;
        }
        self.add_path(&path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(text: &str) -> Vec<String> {
        let source = Source::scan(text, &["a".into(), "b".into()]).unwrap();
        source.paths.iter().map(|path| path.join("::")).collect()
    }

    #[test]
    fn use_trees_and_inline_paths_are_made_absolute() {
        let text = "use super::{c::{self, D as E}, f};\n\
            fn g<'a>(x: &'a crate::h::I) { super::super::j::k::<u8>('\"'); }\n\
            mod inline { use super::L; }";
        let expected = ["a::c", "a::c::D", "a::f", "h::I", "j::k", "a::b::L"];
        assert_eq!(paths(text), expected);
    }

    #[test]
    fn globs_and_paths_in_macros_are_found() {
        let text = "use crate::c::*; fn d() { log!(target: crate::e::F, [super::g(self.h)]); }";
        let mut found = paths(text);
        found.sort();
        assert_eq!(found, ["a::g", "c", "e::F"]);
    }

    #[test]
    fn comments_literals_visibilities_and_tests_are_ignored() {
        let text = r##"
            /// [`crate::a`]
            pub(in crate::b) const C: [&str; 2] = ["\" crate::c", r#"" crate::d"#]; /* crate::e */
            #[cfg(test)]
            use crate::f;
            #[cfg(all(test, unix))]
            mod tests { use crate::g; fn h() { let _ = '}'; crate::i(); } }
            struct J { #[cfg(test)] k: crate::K, l: crate::Kept }
        "##;
        assert_eq!(paths(text), ["Kept"]);
    }
}
