//! Tests what happens when an async task calls `blocking` on a process-local lock.

use std::panic::{AssertUnwindSafe, catch_unwind, set_hook};
use std::sync::{Arc, Mutex};

use rm_rwlock::RwLock;

/// This test has its own binary because it installs a global panic hook.
#[test]
fn blocking_panics_once_in_a_task_but_works_on_other_threads() {
    let told = Arc::new(Mutex::new(Vec::new()));
    let heard = Arc::clone(&told);
    set_hook(Box::new(move |panic| {
        let mut heard = heard.lock().expect("the mutex is not poisoned");
        heard.push(panic.to_string());
    }));
    let lock = RwLock::default();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("the runtime starts");
    let in_task = || runtime.block_on(async { lock.write().blocking().map(drop) });
    assert!(catch_unwind(AssertUnwindSafe(in_task)).is_err());
    let elsewhere = {
        let lock = lock.clone();
        runtime.spawn_blocking(move || lock.write().blocking().map(drop))
    };
    assert_eq!(runtime.block_on(elsewhere).expect("no panic"), Ok(()));
    assert_eq!(lock.write().blocking().map(drop), Ok(()));
    let told = told.lock().expect("the mutex is not poisoned");
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(told[0].contains("await the request"), "{told:?}");
}
