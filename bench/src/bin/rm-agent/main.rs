//! Measures the overhead of TLS, and how much faster short-lived processes acquire locks through an
//! agent on their host.
//!
//! The connection methods alternate after every operation, so that background load affects them
//! equally. The median of each is printed. `rm_bench::delay` simulates network latency.
//!
//! ```text
//! cargo xtask bench agent
//! ```

mod fixture;
mod open_session;
mod short_lived;

use std::time::Duration;

use rm_bench::stats::median_duration;

use self::fixture::Fixture;

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let fixture = Fixture::start().await;
        open_session::run(&fixture).await;
        short_lived::run(&fixture).await;
        fixture.stop().await;
    });
}

/// Formats the median of the samples.
fn median_cell(samples: Vec<Duration>) -> String {
    let nanos = median_duration(samples).as_nanos() as f64;
    match nanos {
        ..10e3 => format!("{nanos:.0} ns"),
        ..10e6 => format!("{:.1} us", nanos / 1e3),
        _ => format!("{:.1} ms", nanos / 1e6),
    }
}

/// Prints one table row.
fn line(what: &str, cells: &[String]) {
    print!("{what:<44}");
    for cell in cells {
        print!(" {cell:>12}");
    }
    println!();
}
