//! Reads the lists of a protobuf schema. The tests of `rm-node` include this file too.

use std::collections::BTreeSet;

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
