//! `rmctl types`: lists a server's resource types, or prints the conflict table of one.

use std::iter::once;

use rm_core::modes::{ModeDescription, TypeDescription};
use schemars::JsonSchema;
use serde::Serialize;

use crate::args::TypesArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output, escape_text};
use crate::remote::types;

/// One line of `types` output.
#[derive(JsonSchema, Serialize)]
pub(crate) struct TypeLine {
    /// The name of the type.
    name: String,
    /// The numeric ID of the type.
    id: u32,
    /// The rows of the type's conflict table. Empty if the type is not defined by one.
    modes: Vec<ModeLine>,
}

/// One row of a conflict table.
#[derive(JsonSchema, Serialize)]
struct ModeLine {
    /// The name of the mode.
    name: String,
    /// The permission that the mode needs: `read` or `write`.
    access: &'static str,
    /// The modes that cannot be held at the same time.
    conflicts: Vec<String>,
}

impl From<&TypeDescription> for TypeLine {
    fn from(it: &TypeDescription) -> Self {
        let row = |mode: &ModeDescription| {
            let names = it.table.names().enumerate();
            let rivals = names.filter(|(index, _)| mode.conflicts_with(*index));
            ModeLine {
                name: mode.name.clone(),
                access: mode.access(),
                conflicts: rivals.map(|(_, name)| name.into()).collect(),
            }
        };
        Self {
            name: it.name.clone(),
            id: it.id.0,
            modes: it.table.0.iter().map(row).collect(),
        }
    }
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &TypesArgs,
    output: Output,
) -> Result<Exit, Failure> {
    if let Some(name) = &args.name {
        let found = types::find(endpoints, name).await?;
        output.print(&TypeLine::from(&found), || matrix(&found))?;
        return Ok(Exit::OK);
    }
    let (_, types) = types::list(endpoints).await?;
    if output.is_json() {
        let mut lines = types.iter().map(TypeLine::from);
        lines.try_for_each(|line| output::line(&output::json(&line)))?;
        return Ok(Exit::OK);
    }
    let row = |it: &TypeDescription| {
        let modes = match it.table.names().collect::<Vec<_>>().join(" ").as_str() {
            "" => "-".into(),
            modes => escape_text(modes),
        };
        vec![escape_text(&it.name), it.id.0.to_string(), modes]
    };
    let table = output::table_with_header(&["TYPE", "ID", "TABLE"], types.iter().map(row));
    output::line(&table)?;
    Ok(Exit::OK)
}

/// Formats a type's conflict table as a matrix.
fn matrix(it: &TypeDescription) -> String {
    let (name, id, modes) = (escape_text(&it.name), it.id.0, &it.table.0);
    if modes.is_empty() {
        return format!("{name} (ID {id}) is not defined by a conflict table");
    }
    let header = ["MODE", "ACCESS"].into_iter().chain(it.table.names());
    let row = |mode: &ModeDescription| {
        let cell = |other| if mode.conflicts_with(other) { "X" } else { "." };
        let cells = [&*mode.name, mode.access()].into_iter();
        cells
            .chain((0..modes.len()).map(cell))
            .map(escape_text)
            .collect()
    };
    let rows = once(header.map(escape_text).collect()).chain(modes.iter().map(row));
    let table = output::table(&rows.collect::<Vec<_>>());
    format!("{name} (ID {id}); X marks a conflict\n{table}")
}
