//! Reads the lists of a protobuf schema and of a table of limits, to find lists that have no limit.
//! The tests of `rm-node` include this file too.

use std::collections::BTreeSet;

use super::Field;

/// Returns the name and number of each repeated field in a schema.
pub(crate) fn declared_lists(schema: &str) -> BTreeSet<(String, u32)> {
    let mut lists = BTreeSet::new();
    let mut message = "";
    for line in schema.lines() {
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["message", name, ..] => message = name,
            ["repeated", _, name, "=", number] => {
                let number = number
                    .trim_end_matches(';')
                    .parse()
                    .expect("a field number");
                lists.insert((format!("{message}.{name}"), number));
            }
            _ => {}
        }
    }
    lists
}

/// Returns the name and field number of each repeated field in a table of limits.
pub(crate) fn counted_lists(table: &[Field]) -> BTreeSet<(String, u32)> {
    let mut counted = BTreeSet::new();
    let mut left = vec![table];
    while let Some(fields) = left.pop() {
        for field in fields {
            left.push(field.inside);
            if field.max > 1 {
                counted.insert((field.name.to_owned(), field.number));
            }
        }
    }
    counted
}
