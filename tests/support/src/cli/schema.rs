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

/// Makes every field that `schema` does not document a violation.
fn forbid_unknown_fields(schema: &mut Value) {
    let keywords = ["properties", "$ref", "oneOf", "anyOf"];
    if keywords.iter().any(|it| schema.get(it).is_some()) {
        schema["unevaluatedProperties"] = false.into();
    }
    forbid_nested_unknown_fields(schema);
}

/// Leaves the fields of `schema` itself open, because a definition or a variant can be extended.
fn forbid_nested_unknown_fields(schema: &mut Value) {
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("items", items) => forbid_unknown_fields(items),
            ("properties", Value::Object(all)) => all.values_mut().for_each(forbid_unknown_fields),
            ("$defs", Value::Object(all)) => {
                all.values_mut().for_each(forbid_nested_unknown_fields)
            }
            (_, Value::Array(all)) => all.iter_mut().for_each(forbid_nested_unknown_fields),
            _ => {}
        }
    }
}

/// Asserts that `object` matches one of the schemas of `command`, and has no undocumented field.
pub fn check(command: &str, schemas: &[Value], object: &Value) {
    let tries = schemas.iter().cloned().map(|mut schema| {
        forbid_unknown_fields(&mut schema);
        let validator = jsonschema::validator_for(&schema).expect("a valid schema");
        Vec::from_iter(validator.iter_errors(object).map(|it| it.to_string()))
    });
    let fewest = tries.min_by_key(Vec::len).expect("a schema");
    assert_eq!(fewest, [""; 0], "{command}: {object}");
}
