//! Suppression of panic output for panics that are caught and reported as failures.
//!
//! A search triggers the same panic many times while it looks for the smallest counterexample. With
//! backtraces enabled, those panics would print hundreds of lines before the relevant output.

use std::cell::{Cell, RefCell};
use std::panic::{set_hook, take_hook};
use std::sync::Once;

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    static PANIC_SITE: RefCell<Option<String>> = const { RefCell::new(None) };
    static PANIC_TEXT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `act` with panic output suppressed on this thread. `act` is responsible for catching the
/// panics.
pub fn quietly<R>(act: impl FnOnce() -> R) -> R {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let former = take_hook();
        set_hook(Box::new(move |info| {
            if !IS_QUIET.get() {
                former(info);
            } else if let Some(site) = info.location() {
                PANIC_SITE.set(Some(format!("{}:{}", site.file(), site.line())));
                PANIC_TEXT.set(Some(super::panic_text(info.payload()).into()));
            }
        }));
    });
    let _loud = RestoreOutput(IS_QUIET.replace(true));
    act()
}

/// Returns the file and line of the last panic that was suppressed on this thread.
#[must_use]
pub fn take_panic_site() -> Option<String> {
    PANIC_SITE.take()
}

/// Removes and returns the message of the last silenced panic, which other code may have caught.
#[doc(hidden)]
#[must_use]
pub fn take_panic_text() -> Option<String> {
    PANIC_TEXT.take()
}

/// A guard that restores panic output, even if `act` unwinds.
struct RestoreOutput(bool);

impl Drop for RestoreOutput {
    fn drop(&mut self) {
        IS_QUIET.set(self.0);
    }
}
