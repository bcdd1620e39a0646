//! `rmctl schema`: prints the schema of the `--json` output. `cargo xtask manual` makes its
//! Markdown form a page of the manual.
//!
//! The JSON and Markdown schemas are generated from the structs that the commands serialize, so
//! they cannot diverge from the code. A test validates each command's output against its schema.

use std::fmt::Write as _;

use schemars::{JsonSchema, schema_for};
use serde::Serialize;
use serde_json::{Map, Value};

use super::{bench, counter, demo, doctor, drain, hold, op, release, top, tree, txn, wait, watch};
use crate::args::{SchemaArgs, SchemaFormat};
use crate::io::exit::{Exit, Failure};
use crate::io::output;
use crate::report::{members, resource, status, why};
use crate::rmd;

/// The schema of one kind of JSON object.
#[derive(Serialize)]
struct Shape {
    /// The command that prints the object. Empty if any command may print it to standard error.
    command: &'static str,
    /// How many such objects are printed, and when.
    when: &'static str,
    schema: Value,
}

fn shape<T: JsonSchema>(command: &'static str, when: &'static str) -> Shape {
    Shape {
        command,
        when,
        schema: schema_for!(T).to_value(),
    }
}

/// Returns all schemas, in the order of `rmctl --help`.
fn shapes() -> Vec<Shape> {
    vec![
        shape::<hold::HoldEvent>("hold", "one each time the state of the locks changes"),
        shape::<super::ls::LsLine<'_>>("ls", "one for each lock"),
        shape::<resource::ShowLine>(
            "show",
            "one for each resource type that has this name, and for each path lock that covers it",
        ),
        shape::<why::WhyLine>(
            "why",
            "one for each resource type that has this name, and for each path lock that covers it",
        ),
        shape::<tree::BranchLine<'_>>("tree", "one for each node, after its parent"),
        shape::<top::sample::TopLine>("top", "one"),
        shape::<watch::WatchLine<'_>>("watch", "one at the start and one for each change"),
        shape::<wait::FreeLine>("wait", "one at the end, if the lock is free"),
        shape::<super::types::TypeLine>("types", "one for each type"),
        shape::<status::StatusLine>("status", "one for each server"),
        shape::<members::MembersLine>("members", "one"),
        shape::<release::ReleaseLine>("release", "one"),
        shape::<drain::DrainEvent>("drain", "one for each change and one at the end"),
        #[cfg(feature = "tls-ring")]
        shape::<super::setup::IssuedLine>("setup", "one for each certificate, at the end"),
        #[cfg(target_os = "linux")]
        shape::<super::dlm::SpaceLine>("dlm ls", "one for each lockspace"),
        shape::<op::OperationLine>(
            "op ls",
            "one for each entity of an operation that has a journal; `op show` prints those \
             of one operation",
        ),
        shape::<txn::CommittedLine>("txn put", "one"),
        shape::<txn::ObjectLine>("txn get", "one for each object"),
        shape::<txn::TransactionLine>(
            "txn ls",
            "one for each server that takes part in a transaction",
        ),
        shape::<txn::FateLine>(
            "txn show",
            "one, followed by the `txn ls` objects for that transaction",
        ),
        shape::<txn::MarkLine>("txn mark ls", "one for each high-water mark on each server"),
        shape::<super::objects::DatabaseLine>("objects status", "one for each server"),
        shape::<super::backup::BackupLine>("backup", "one for each server, at the end"),
        #[cfg(feature = "objects")]
        shape::<super::backup::restore::RestoreLine>("restore", "one"),
        shape::<counter::CounterLine>("counter", "one"),
        shape::<doctor::finding::Finding>("doctor", "one for each check"),
        shape::<bench::BenchReport>("bench", "one"),
        shape::<demo::verdict::Verdict>("demo", "one"),
        shape::<rmd::event::ServeEvent>(
            "rmd",
            "one when the server is ready and one when it stops",
        ),
        shape::<output::ErrorLine<'_>>("", "one on standard error if the command fails"),
        shape::<output::NoticeLine<'_>>("", "one on standard error for each notice"),
    ]
}

pub(crate) fn run(args: &SchemaArgs) -> Result<Exit, Failure> {
    let mut shapes = shapes();
    if let Some(of) = &args.of {
        let known: Vec<_> = shapes.iter().map(|shape| shape.command).collect();
        if of.is_empty() || !known.contains(&of.as_str()) {
            let error = format!("'{of}' has no JSON output");
            let known = output::join(known.iter().filter(|known| !known.is_empty()), ", ");
            return Err(Failure::usage(error).hint(format!("commands with JSON output: {known}")));
        }
        shapes.retain(|shape| shape.command == of);
    }
    match args.format {
        SchemaFormat::Json => {
            for shape in &shapes {
                output::line(&output::json(shape))?;
            }
        }
        SchemaFormat::Markdown => output::line(page(&shapes).trim_end())?,
    }
    Ok(Exit::OK)
}

const INTRODUCTION: &str = "# JSON

This reference is for script authors.

With `--json`, `rmctl` and `rmd` print one JSON object per line to standard output. This page is
generated by `rmctl schema --format markdown`. `rmctl schema` prints the same information as JSON
Schema, for validators and code generators.

**Stability.** A field keeps its name, type and meaning across versions, and an enumerated value
keeps its meaning. New versions may add fields, enumerated values and events, so readers should
ignore any that they do not recognize. Removals are announced in the changelog one version ahead.

**Units** are part of the field name: `_ms` for milliseconds, `_us` for microseconds, `_ns` for
nanoseconds and `_bytes` for bytes. All numbers except rates are integers. A lock name can contain
any bytes, so it appears both in human-readable form and in hexadecimal. Lists may be empty. An
unknown value is null, or an empty string where the table specifies that.
";

/// Renders all schemas as a Markdown page.
fn page(shapes: &[Shape]) -> String {
    let mut text = String::from(INTRODUCTION);
    let mut last = None;
    for shape in shapes {
        if last != Some(shape.command) {
            let title = match shape.command {
                "" => "Errors and notices".to_owned(),
                "rmd" => "`rmd`".to_owned(),
                command => format!("`rmctl {command}`"),
            };
            let _ = write!(text, "\n## {title}\n");
            last = Some(shape.command);
        }
        let about = text_of(&shape.schema);
        let _ = write!(text, "\n{about} There is {}.\n", shape.when);
        let definitions = shape.schema.get("$defs").and_then(Value::as_object);
        let page = SchemaPage {
            definitions: definitions.cloned().unwrap_or_default(),
        };
        page.object(&shape.schema, &mut text);
    }
    text
}

/// Returns the first paragraph of a schema's description as a single line.
fn text_of(schema: &Value) -> String {
    let text = schema.get("description").and_then(Value::as_str);
    let text = text.unwrap_or_default().split("\n\n").next();
    text.unwrap_or_default().replace('\n', " ")
}

struct SchemaPage {
    definitions: Map<String, Value>,
}

impl SchemaPage {
    /// Appends the field table of an object, or one table for each of its variants.
    fn object(&self, schema: &Value, text: &mut String) {
        if let Some(variants) = schema.get("oneOf").and_then(Value::as_array) {
            for variant in variants {
                let about = text_of(variant);
                let event = variant.pointer("/properties/event/const");
                let event = event.and_then(Value::as_str).unwrap_or_default();
                let _ = write!(text, "\n`\"event\": \"{event}\"`: {about}\n");
                self.table(variant, text);
            }
        } else {
            self.table(schema, text);
        }
    }

    fn table(&self, schema: &Value, text: &mut String) {
        let mut rows = String::new();
        self.rows("", schema, &mut rows);
        if !rows.is_empty() {
            let _ = write!(text, "\n| field | type | |\n|---|---|---|\n{rows}");
        }
    }

    fn rows(&self, prefix: &str, schema: &Value, rows: &mut String) {
        let schema = self.resolved(schema);
        if let Some(of) = schema.get("$ref") {
            self.rows(prefix, &serde_json::json!({ "$ref": of }), rows);
        }
        let properties = schema.get("properties").and_then(Value::as_object);
        for (name, property) in properties.into_iter().flatten() {
            if property.get("const").is_some() {
                continue;
            }
            let kind = self.kind(property);
            let about = text_of(property);
            let _ = writeln!(rows, "| `{prefix}{name}` | {kind} | {about} |");
            let items = property.get("items");
            let inside = self.resolved(items.unwrap_or(property));
            if inside.get("properties").is_some() {
                let list = if items.is_some() { "[]" } else { "" };
                self.rows(&format!("{prefix}{name}{list}."), inside, rows);
            }
        }
    }

    fn kind(&self, property: &Value) -> String {
        let resolved = self.resolved(property);
        if let Some(items) = resolved.get("items") {
            return format!("list of {}", self.kind(items));
        }
        let values = resolved.get("oneOf").and_then(Value::as_array);
        if let Some(values) = values {
            let values = values.iter().filter_map(|value| value.get("const"));
            let values = values.map(|value| format!("`{}`", value.as_str().unwrap_or_default()));
            return output::join(values, ", ");
        }
        match resolved.get("type") {
            Some(Value::String(kind)) => kind.clone(),
            Some(Value::Array(kinds)) => {
                output::join(kinds.iter().filter_map(Value::as_str), " or ")
            }
            _ => "any".into(),
        }
    }

    fn resolved<'a>(&'a self, schema: &'a Value) -> &'a Value {
        let of = schema.get("$ref").and_then(Value::as_str);
        let of = of.and_then(|of| of.strip_prefix("#/$defs/"));
        of.and_then(|name| self.definitions.get(name))
            .unwrap_or(schema)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_has_a_description() {
        fn bare(path: &str, schema: &Value, found: &mut Vec<String>) {
            match schema {
                Value::Object(map) => {
                    for (name, property) in map
                        .get("properties")
                        .and_then(Value::as_object)
                        .into_iter()
                        .flatten()
                    {
                        let is_known =
                            property.get("const").is_some() || !text_of(property).is_empty();
                        if !is_known {
                            found.push(format!("{path}.{name}"));
                        }
                    }
                    for (name, inside) in map {
                        bare(&format!("{path}.{name}"), inside, found);
                    }
                }
                Value::Array(list) => list.iter().for_each(|inside| bare(path, inside, found)),
                _ => {}
            }
        }
        let mut found = Vec::new();
        for shape in shapes() {
            bare(shape.command, &shape.schema, &mut found);
        }
        assert_eq!(found, [""; 0]);
    }
}
