//! Counts the instructions of our cached lock and of in-process locks, and checks their limits.
//!
//! ```text
//! cargo xtask bench instructions
//! ```
//!
//! docs/reference/performance.md has the results. `subject` defines the locks and `workload` the
//! operations. `growth` checks how the counts grow with the load. `crowds` counts the messages of
//! long queues.

mod crowds;
mod growth;
mod instructions;
mod observer;
mod subject;
mod workload;

use std::process::ExitCode;

const USAGE: &str = "expected one of: instructions, check-instructions, check-growth, crowds";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args[..] {
        ["instructions"] => instructions::run(),
        ["crowds"] => crowds::check(),
        ["check-growth"] => growth::check(),
        ["check-instructions"] => instructions::check().and_then(|()| growth::check()),
        [growth::GROW, row, size] => growth::grow(row, size),
        [instructions::REPEAT, subject, workload, count] => {
            instructions::repeat(subject, workload, count)
        }
        _ => Err(USAGE.to_owned()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("error: {reason}");
            ExitCode::FAILURE
        }
    }
}
