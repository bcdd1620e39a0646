//! Measures the server's CPU time per grant.
//!
//! The server is a separate process pinned to one CPU. The clients run in this process on the other
//! CPUs. The server's cost is read from its CPU-time clock, so the results barely depend on
//! background load and not at all on client speed.
//!
//! ```text
//! cargo xtask bench grants
//! ```

mod server;
mod work;

use std::process::ExitCode;

use rm_bench::stats::percentile;
use rm_bench::table;

use crate::server::Server;
use crate::work::Work;

/// Target number of batched grants per second of server CPU time.
const GRANTS_PER_SECOND: f64 = 300_000.0;

/// Number of rounds per workload. The median is reported.
const ROUNDS: usize = 7;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match arguments.as_slice() {
        [] => run(),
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

fn run() -> Result<(), String> {
    table::print_header(
        "| work | per second of one server processor | server's time for each | client's | per second by the clock |",
    );
    let mut batched = 0.0;
    for work in Work::ALL {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let mut server = Server::start()?;
            rounds.push(work::runtime().block_on(work.run(&mut server))?);
        }
        rounds.sort_by_key(|round| round.server);
        let median = percentile(&rounds, 50).expect("at least one round");
        let each = |spent: std::time::Duration| spent.as_nanos() as f64 / median.operations as f64;
        let rate = 1e9 / each(median.server);
        if work == Work::Batched {
            batched = rate;
        }
        println!(
            "| {} | {rate:.0} | {:.2} us | {:.2} us | {:.0} |",
            work.words(),
            each(median.server) / 1e3,
            each(median.client) / 1e3,
            1e9 / each(median.wall),
        );
    }
    let status = table::target_status(batched >= GRANTS_PER_SECOND);
    println!(
        "target: {GRANTS_PER_SECOND:.0} batched grants per second of one server processor: {status}"
    );
    Ok(())
}
