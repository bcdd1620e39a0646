//! Delivery of a client's warnings to a program that does not use `tracing`.

use std::sync::{Arc, Mutex};

use rm_process::Unpoisoned as _;

/// Maximum number of warnings that are kept until a listener is set.
const EARLY_MAX: usize = 8;

type Listener = Arc<dyn Fn(String) + Send + Sync>;

/// The receiver of a client's warnings.
#[derive(Default)]
pub(crate) struct Warnings(Mutex<Receiver>);

enum Receiver {
    /// No listener is set yet.
    Queue(Vec<String>),
    Listener(Listener),
}

impl Default for Receiver {
    fn default() -> Self {
        Self::Queue(Vec::new())
    }
}

impl Warnings {
    pub(crate) fn push(&self, warning: String) {
        let listener = match &mut *self.0.lock().unpoisoned() {
            Receiver::Queue(early) if early.len() < EARLY_MAX => return early.push(warning),
            Receiver::Queue(_) => return,
            Receiver::Listener(listener) => Arc::clone(listener),
        };
        listener(warning);
    }

    /// Sets the listener, and returns the warnings that had none.
    pub(crate) fn listen(&self, listener: Listener) -> Vec<String> {
        let listener = Receiver::Listener(listener);
        match std::mem::replace(&mut *self.0.lock().unpoisoned(), listener) {
            Receiver::Queue(early) => early,
            Receiver::Listener(_) => Vec::new(),
        }
    }
}
