//! Compares our lock, when it is cached locally, with in-process locks. Also measures how costs
//! grow with the load.
//!
//! ```text
//! cargo xtask bench local           nanoseconds, and ratios
//! cargo xtask bench instructions    machine instructions, under valgrind
//! cargo xtask bench growth          with many tasks, sessions, locks and members
//! ```
//!
//! docs/reference/performance.md has the results. `subject` defines the locks and `workload`
//! the operations. `times` and `instructions` are the two ways to measure them.

mod growth;
mod instructions;
mod observer;
mod subject;
mod times;
mod workload;

use std::process::ExitCode;

const USAGE: &str = "expected one of: local, instructions, growth, check-instructions";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args[..] {
        ["local"] => {
            times::run();
            Ok(())
        }
        ["instructions"] => instructions::run(),
        ["growth"] => {
            growth::run();
            Ok(())
        }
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
