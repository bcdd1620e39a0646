//! A test of a task that blocks its thread on a lock that no node knows.

use std::panic::{AssertUnwindSafe, catch_unwind, set_hook};
use std::sync::{Arc, Mutex};

use rm_rwlock::RwLock;

/// The test is alone in its program: it listens to all panics.
#[test]
fn it_is_told_so_once_and_other_threads_may_block() {
    let told = Arc::new(Mutex::new(Vec::new()));
    let heard = Arc::clone(&told);
    set_hook(Box::new(move |panic| {
        let mut heard = heard.lock().expect("nobody panics with it");
        heard.push(panic.to_string());
    }));
    let lock = RwLock::default();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("the system has room");
    let in_task = || runtime.block_on(async { lock.write().blocking().map(drop) });
    assert!(catch_unwind(AssertUnwindSafe(in_task)).is_err());
    let elsewhere = {
        let lock = lock.clone();
        runtime.spawn_blocking(move || lock.write().blocking().map(drop))
    };
    assert_eq!(runtime.block_on(elsewhere).expect("no panic"), Ok(()));
    assert_eq!(lock.write().blocking().map(drop), Ok(()));
    let told = told.lock().expect("nobody panics with it");
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(told[0].contains("await the request"), "{told:?}");
}
