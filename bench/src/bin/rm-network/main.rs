//! Benchmarks a client's locks against baselines measured in the same run.
//!
//! Machines differ and are noisy, so the meaningful result is the ratio to the baseline. Our lock
//! and its baseline alternate in short rounds, and the median round is printed.
//!
//! ```text
//! cargo xtask bench network
//! ```

mod cached;
mod machine;
mod network;
mod read_paths;
mod rounds;

use rm_bench::baseline;

fn main() {
    println!("{}", machine::line());
    let began = baseline::CpuTimes::now();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        println!(
            "{:<50} {:>12} {:>12} {:>7}",
            "what", "ours", "baseline", "ratio"
        );
        cached::run().await;
        network::run().await;
    });
    if let (Ok(began), Ok(ended)) = (began, baseline::CpuTimes::now()) {
        println!(
            "steal time during the run: {:.0} %",
            ended.steal_since(began)
        );
    }
}
