//! The engine that runs a model: loom or shuttle, by one set of names.
//!
//! Models take threads and `block_on` from here, and mutexes and atomics from [`rm_core::sync`].

#[cfg(rm_loom)]
pub use loom::future::block_on;
#[cfg(all(rm_shuttle, not(rm_loom)))]
pub use shuttle::future::block_on;

/// The threads of the engine.
pub mod thread {
    #[cfg(rm_loom)]
    use loom::thread as of_engine;
    #[cfg(all(rm_shuttle, not(rm_loom)))]
    use shuttle::thread as of_engine;

    pub use self::of_engine::*;

    /// Starts a thread. Its closure is boxed, so that the engine is not compiled anew for each.
    #[cfg(all(rm_shuttle, not(rm_loom)))]
    #[track_caller]
    pub fn spawn<F, T>(f: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        of_engine::spawn(Box::new(f) as Box<dyn FnOnce() -> T + Send>)
    }

    /// Starts a thread. Its closure is boxed, so that the engine is not compiled anew for each.
    #[cfg(rm_loom)]
    #[track_caller]
    pub fn spawn<F, T>(f: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + 'static,
        T: 'static,
    {
        of_engine::spawn(Box::new(f) as Box<dyn FnOnce() -> T>)
    }
}

/// Waits for a thread of the model.
///
/// # Panics
/// If it panicked.
pub fn join<T: 'static>(thread: thread::JoinHandle<T>) -> T {
    match thread.join() {
        Ok(value) => value,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}
