//! Tests that the library's threads leave signals to the application.

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal;
use rm_test_support::net::Cluster;

/// Returns a thread's name, and whether it blocks `SIGTERM`.
fn name_and_mask(thread: &Path) -> Option<(String, bool)> {
    let status = fs::read_to_string(thread.join("status")).ok()?;
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
    let mask = u64::from_str_radix(field("SigBlk:\t")?, 16).ok()?;
    Some((
        field("Name:\t")?.into(),
        mask >> (Signal::SIGTERM as u64 - 1) & 1 == 1,
    ))
}

#[tokio::test]
async fn only_the_threads_of_the_library_block_signals() {
    let cluster = Cluster::start().await;
    let _client = cluster.client("a").await;
    let threads = fs::read_dir("/proc/self/task").expect("procfs").flatten();
    let threads: Vec<_> = threads.filter_map(|it| name_and_mask(&it.path())).collect();
    assert!(threads.contains(&("rm-net".into(), true)), "{threads:?}");
    assert!(
        !threads.contains(&("rm-serve".into(), false)),
        "{threads:?}"
    );
    let (_, blocks) = name_and_mask(Path::new("/proc/thread-self")).expect("procfs");
    assert!(!blocks, "the caller's mask is restored");
}
