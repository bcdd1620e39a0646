//! Models of the handoffs between the threads of a session in `rm-node`.
//!
//! The models run the shipped `handoff` module. They supply the socket, and short equivalents of
//! the task loops in `peer`. No timer runs, so a lost wakeup leaves work undone at the end of a
//! model.

use std::sync::Arc;
use std::task::Wake;

use rm_core::sync::{AtomicBool, Ordering};
use rm_loom::engine::{join, thread};

use self::handoff::Signal;

#[expect(dead_code, reason = "only the node calls some of the methods")]
#[path = "../../../../rm-net/node/src/handoff/mod.rs"]
mod handoff;
mod input;
mod read_ahead;
mod readers;
mod writers;

/// A task that runs only after it has been woken.
#[derive(Default)]
struct Task {
    is_woken: AtomicBool,
}

impl Task {
    /// Calls `poll` for each wakeup, until the task is idle.
    fn run(&self, mut poll: impl FnMut()) {
        while self.is_woken.swap(false, Ordering::Acquire) {
            poll();
        }
    }
}

impl Signal for Task {
    fn wake(&self) {
        self.is_woken.swap(true, Ordering::Release);
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        Signal::wake(&*self);
    }
}

/// Runs each of `threads` on its own thread, and returns `shared` when all have finished.
fn race<T: Send + Sync + 'static>(shared: T, threads: &[fn(&T)]) -> Arc<T> {
    let shared = Arc::new(shared);
    let spawn = |&body: &fn(&T)| {
        let shared = Arc::clone(&shared);
        thread::spawn(move || body(&shared))
    };

    let others: Vec<_> = threads[1..].iter().map(spawn).collect();
    threads[0](&shared);
    others.into_iter().for_each(join);
    shared
}
