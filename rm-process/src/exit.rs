//! Handlers for the normal exit of a process.

/// Makes the C library call `handler` when `main` returns or the process calls `exit`. A signal,
/// `abort` and `_exit` bypass the handler. A forked child inherits it. On Windows,
/// `std::process::exit` bypasses it too.
///
/// Other threads still run during the call, and the calling thread's thread-locals are destroyed.
#[expect(unsafe_code, reason = "the standard library has no exit handlers")]
pub fn at_exit(handler: extern "C" fn()) {
    // SAFETY: The handler is a safe function without arguments, and cannot unwind. The C library
    // calls the handlers of a shared library before it unloads that library.
    //
    // The only possible error is `ENOMEM`. The process then exits as if it had crashed.
    unsafe { libc::atexit(handler) };
}
