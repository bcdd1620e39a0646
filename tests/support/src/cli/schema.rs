//! Validation of JSON output against `rmctl schema`.

use serde_json::Value;

use super::{objects, rmctl};
use crate::process::{code, finish, stderr};

/// Returns the schemas of a command's output. `""` selects the schemas of standard error.
pub fn schemas(command: &str) -> Vec<Value> {
    let output = finish(rmctl(&["schema"]));
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    let mut shapes = objects(&output);
    shapes.retain(|shape| shape["command"] == command);
    shapes
        .into_iter()
        .map(|mut shape| shape["schema"].take())
        .collect()
}

/// Collects violations of the supported subset of JSON Schema. Unknown fields are violations.
fn faults(root: &Value, schema: &Value, value: &Value, path: &str, found: &mut Vec<String>) {
    if let Some(of) = schema["$ref"].as_str() {
        let pointer = of.trim_start_matches('#');
        let mut target = root.pointer(pointer).expect("a definition").clone();
        // Properties next to a reference extend the referenced definition.
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            target["properties"][name] = property.clone();
        }
        return faults(root, &target, value, path, found);
    }
    for choice in ["oneOf", "anyOf"] {
        let Some(variants) = schema[choice].as_array() else {
            continue;
        };
        let fits = |variant: &&Value| {
            let mut wrong = Vec::new();
            faults(root, variant, value, path, &mut wrong);
            wrong.is_empty()
        };
        if !variants.iter().any(|variant| fits(&variant)) {
            found.push(format!("{path}: {value} matches no variant"));
        }
    }
    if schema
        .get("const")
        .is_some_and(|constant| constant != value)
    {
        found.push(format!("{path}: {value} is not {}", schema["const"]));
    }
    let kinds = match &schema["type"] {
        Value::Array(kinds) => kinds.clone(),
        Value::Null => Vec::new(),
        kind => vec![kind.clone()],
    };
    let is = |kind: &Value| match kind.as_str() {
        Some("array") => value.is_array(),
        Some("boolean") => value.is_boolean(),
        Some("integer") => value.is_u64() || value.is_i64(),
        Some("null") => value.is_null(),
        Some("number") => value.is_number(),
        Some("object") => value.is_object(),
        Some("string") => value.is_string(),
        _ => false,
    };
    if !kinds.is_empty() && !kinds.iter().any(is) {
        found.push(format!("{path}: {value} is not of type {}", schema["type"]));
    }
    if let Some(items) = value.as_array() {
        for (index, item) in items.iter().enumerate() {
            faults(
                root,
                &schema["items"],
                item,
                &format!("{path}[{index}]"),
                found,
            );
        }
    }
    let Some(properties) = schema["properties"].as_object() else {
        return;
    };
    for name in schema["required"].as_array().into_iter().flatten() {
        if name.as_str().is_some_and(|name| value.get(name).is_none()) {
            found.push(format!("{path}: {name} is missing"));
        }
    }
    for (name, inside) in value.as_object().into_iter().flatten() {
        match properties.get(name) {
            Some(property) => faults(root, property, inside, &format!("{path}.{name}"), found),
            None => found.push(format!("{path}: {name} is not documented")),
        }
    }
}

/// Asserts that `object` matches one of the schemas of `command`.
pub fn check(command: &str, schemas: &[Value], object: &Value) {
    let tries = schemas.iter().map(|schema| {
        let mut found = Vec::new();
        faults(schema, schema, object, command, &mut found);
        found
    });
    let fewest = tries.min_by_key(Vec::len).expect("a schema");
    assert_eq!(fewest, [""; 0], "{object}");
}
