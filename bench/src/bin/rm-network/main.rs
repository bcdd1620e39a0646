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
mod read_paths;
mod rounds;

use rm_bench::baseline;
use rm_net::Node;

fn main() {
    println!("{}", machine::line());
    let began = baseline::CpuTimes::now();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");

    let dir = tempfile::tempdir().expect("a directory");
    let builder = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = runtime.block_on(builder.start()).expect("started");
    let endpoint = server.local_addr().expect("listening").to_string();

    println!(
        "{:<50} {:>12} {:>12} {:>7}",
        "what", "ours", "baseline", "ratio"
    );
    runtime.block_on(cached::run(&endpoint));
    read_paths::run(&endpoint);
    runtime.block_on(server.stop());

    if let (Ok(began), Ok(ended)) = (began, baseline::CpuTimes::now()) {
        println!(
            "steal time during the run: {:.0} %",
            ended.steal_since(began)
        );
    }
}
