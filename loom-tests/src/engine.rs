//! A common API for the two model-checking engines, loom and shuttle.
//!
//! Models use threads and `block_on` from this module, and mutexes and atomics from
//! [`rm_core::sync`].

#[cfg(not(rm_shuttle))]
pub use loom::future::block_on;
#[cfg(rm_shuttle)]
pub use shuttle::future::block_on;

/// The thread API of the selected model checker.
pub mod thread {
    #[cfg(not(rm_shuttle))]
    use loom::thread as of_engine;
    #[cfg(rm_shuttle)]
    use shuttle::thread as of_engine;

    pub use self::of_engine::*;

    /// Spawns a thread. The closure is boxed so that the model checker's generic code is not
    /// instantiated for each closure type.
    #[cfg(rm_shuttle)]
    #[track_caller]
    pub fn spawn<F, T>(f: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        of_engine::spawn(Box::new(f) as Box<dyn FnOnce() -> T + Send>)
    }

    /// Spawns a thread. The closure is boxed so that the model checker's generic code is not
    /// instantiated for each closure type.
    #[cfg(not(rm_shuttle))]
    #[track_caller]
    pub fn spawn<F, T>(f: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + 'static,
        T: 'static,
    {
        of_engine::spawn(Box::new(f) as Box<dyn FnOnce() -> T>)
    }
}

/// Waits for a model thread to finish and returns its result.
///
/// # Panics
///
/// Panics if the thread panicked.
pub fn join<T: 'static>(thread: thread::JoinHandle<T>) -> T {
    match thread.join() {
        Ok(value) => value,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}
