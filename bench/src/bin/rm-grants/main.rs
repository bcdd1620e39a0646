//! Measures the server's CPU time per grant.
//!
//! The server is a separate process pinned to one CPU. The clients run in this process on the other
//! CPUs. The server's cost is read from its CPU-time clock, so the results barely depend on
//! background load and not at all on client speed.
//!
//! Times depend on the machine, so the limit applies to the server's instructions, which valgrind
//! counts. Subtracting a short run from a long run cancels out the server's startup.
//!
//! ```text
//! cargo xtask bench grants
//! ```

mod server;
mod work;

use std::process::{Command, ExitCode};

use rm_bench::stats::percentile;
use rm_bench::{callgrind, table};

use crate::server::Server;
use crate::work::Work;

/// Maximum number of the server's instructions for one batched grant. The limit is a tenth above a
/// count with rustc 1.95 on x86-64, because the size of the batches varies.
const INSTRUCTIONS_MAX: u64 = 13_200;

/// The numbers of grants in the short and the long run under valgrind.
const COUNTED_GRANTS: [u64; 2] = [10_240, 61_440];

/// Number of rounds per workload. The median is reported.
const ROUNDS: usize = 7;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match arguments.as_slice() {
        [] => print_times().and_then(|()| check_instructions()),
        [server::ARGUMENT] => server::serve(),
        _ => Err("expected no argument".into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}

fn print_times() -> Result<(), String> {
    table::print_header(
        "| work | per second of one server processor | server's time for each | client's | per second by the clock |",
    );
    for work in Work::ALL {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let mut server = Server::start()?;
            let round = work.run(&mut server, work.operations());
            rounds.push(work::runtime().block_on(round)?);
        }
        rounds.sort_by_key(|round| round.server);
        let median = percentile(&rounds, 50).expect("at least one round");
        let each = |spent: std::time::Duration| spent.as_nanos() as f64 / median.operations as f64;
        let rate = 1e9 / each(median.server);
        println!(
            "| {} | {rate:.0} | {:.2} us | {:.2} us | {:.0} |",
            work.words(),
            each(median.server) / 1e3,
            each(median.client) / 1e3,
            1e9 / each(median.wall),
        );
    }
    Ok(())
}

/// Fails if a batched grant costs the server too many instructions.
fn check_instructions() -> Result<(), String> {
    if Command::new("valgrind").arg("--version").output().is_err() {
        println!("not counted: the server's instructions, as valgrind is missing");
        return Ok(());
    }

    let count = |grants| {
        let (run, command) = callgrind::Run::new(None)?;
        let mut server = Server::start_with(command)?;
        work::runtime().block_on(Work::Batched.run(&mut server, grants))?;
        run.counts().map(|counts| counts.instructions)
    };
    let [short, long] = COUNTED_GRANTS;
    let each = count(long)?.saturating_sub(count(short)?) / (long - short);

    println!("a batched grant: {each} instructions of the server (at most {INSTRUCTIONS_MAX})");
    if each > INSTRUCTIONS_MAX {
        return Err(
            "a grant exceeds its instruction limit; optimize it, or raise the limit in \
             bench/src/bin/rm-grants/main.rs and explain why"
                .into(),
        );
    }
    Ok(())
}
