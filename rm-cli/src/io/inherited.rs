//! The process state that this program inherited, and that it passes on to a command.
//!
//! Before `main`, the Rust runtime ignores `SIGPIPE` and opens `/dev/null` in place of each closed
//! standard stream. A constructor therefore records the state before the runtime starts.

#![expect(unsafe_code, reason = "runs code before `main` and before `exec`")]

use std::os::fd::RawFd;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::OnceLock;

use nix::libc;
use nix::sys::signal::{SigHandler, SigSet, Signal, signal};

static STATE: OnceLock<InheritedState> = OnceLock::new();

#[used]
#[cfg_attr(
    target_vendor = "apple",
    unsafe(link_section = "__DATA,__mod_init_func")
)]
#[cfg_attr(not(target_vendor = "apple"), unsafe(link_section = ".init_array"))]
static CONSTRUCTOR: extern "C" fn() = record;

struct InheritedState {
    ignores_sigpipe: bool,
    mask: Option<SigSet>,
    closed_streams: [Option<RawFd>; 3],
}

extern "C" fn record() {
    // SAFETY: `F_GETFD` accesses no memory, and fails if the descriptor is not open.
    let is_closed = |fd| unsafe { libc::fcntl(fd, libc::F_GETFD) } == -1;
    STATE.get_or_init(|| InheritedState {
        ignores_sigpipe: super::signals::is_ignored(libc::SIGPIPE),
        mask: SigSet::thread_get_mask().ok(),
        closed_streams: [0, 1, 2].map(|fd| is_closed(fd).then_some(fd)),
    });
}

/// Returns `true` if `fd` is a standard stream that was closed when the program started.
pub(crate) fn is_closed_stream(fd: RawFd) -> bool {
    STATE
        .get()
        .is_some_and(|state| state.closed_streams.contains(&Some(fd)))
}

/// Makes `command` ignore `SIGPIPE` if this program's caller did.
pub(crate) fn pass_sigpipe(command: &mut Command) -> &mut Command {
    if STATE.get().is_some_and(|state| state.ignores_sigpipe) {
        // SAFETY: `signal` is async-signal-safe, and installs no handler here.
        unsafe { command.pre_exec(|| Ok(signal(Signal::SIGPIPE, SigHandler::SigIgn).map(drop)?)) };
    }
    command
}

/// Gives `command` the caller's `SIGPIPE` action, signal mask and closed standard streams.
pub(crate) fn pass_all(command: &mut Command) -> &mut Command {
    let Some(state) = STATE.get() else {
        return command;
    };
    let restore = || {
        for &fd in state.closed_streams.iter().flatten() {
            // SAFETY: `F_SETFD` accesses no memory.
            unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) };
        }
        Ok(state.mask.iter().try_for_each(SigSet::thread_set_mask)?)
    };
    // SAFETY: The closure makes only async-signal-safe calls.
    unsafe { pass_sigpipe(command).pre_exec(restore) }
}
