//! Markdown tables, which can be pasted into the manual unchanged.

use std::fmt::Display;

/// Returns a header row such as `| a | b |`, followed by the delimiter row for its columns.
pub fn header(titles: &str) -> String {
    let columns = titles.matches('|').count().saturating_sub(1);
    format!("{titles}\n|{}", "---|".repeat(columns))
}

/// Prints a [`header`].
pub fn print_header(titles: &str) {
    println!("{}", header(titles));
}

/// Returns a row with `title` in the first column and `cells` in the remaining columns.
pub fn row(title: &str, cells: impl IntoIterator<Item: Display>) -> String {
    let start = format!("| {title} |");
    let append = |row, cell| format!("{row} {cell} |");
    cells.into_iter().fold(start, append)
}

/// Returns the text that reports whether a measurement met its target.
pub const fn target_status(is_reached: bool) -> &'static str {
    if is_reached { "reached" } else { "not reached" }
}
