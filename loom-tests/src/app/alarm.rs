//! An alarm that detects a thread which blocks on a mutex that one of its own coroutines holds.
//!
//! Nothing reveals whether a task holds a mutex of `std`. If such a task is suspended and another
//! task locks the mutex, only a signal can still run code on their thread.
//!
//! The handler acts only if it has interrupted `libc::syscall` in a futex wait without a timeout.
//! The mutexes of Rust wait there, and the internal locks of the C library do not. The handler is
//! then equivalent to a call from within `Mutex::lock`, so it need not be async-signal-safe.

#![expect(unsafe_code, reason = "signals and timers are system calls")]

use core::cell::Cell;
use core::ffi::{c_int, c_void};
use core::{mem, ptr};
use std::sync::OnceLock;

use super::execution::Execution;

/// A signal that processes and debuggers ignore by default.
const SIGNAL: c_int = libc::SIGURG;

const INTERVAL: libc::timespec = libc::timespec {
    tv_sec: 0,
    tv_nsec: 10_000_000,
};

/// Number of signals in a row that must find the thread waiting. It may wait for another thread.
const BLOCKED_SIGNALS_MIN: u32 = 5;

/// Upper bound on the size of the code of `libc::syscall`.
const SYSCALL_BYTES_MAX: u64 = 64;

thread_local! {
    static BLOCKED_SIGNALS: Cell<u32> = const { Cell::new(0) };
}

/// A timer that calls [`Execution::on_thread_blocked`] if this thread blocks before it is dropped.
pub(super) struct Alarm(libc::timer_t);

impl Alarm {
    /// Starts the timer. Returns `None` if that fails, or if the application handles the signal.
    pub(super) fn start() -> Option<Self> {
        static HAS_HANDLER: OnceLock<bool> = OnceLock::new();
        if !HAS_HANDLER.get_or_init(install_handler) {
            return None;
        }

        BLOCKED_SIGNALS.set(0);
        let period = libc::itimerspec {
            it_interval: INTERVAL,
            it_value: INTERVAL,
        };

        // SAFETY: Zero is valid for each field of the event, and each pointer outlives its call.
        unsafe {
            let mut event: libc::sigevent = mem::zeroed();
            event.sigev_notify = libc::SIGEV_THREAD_ID;
            event.sigev_signo = SIGNAL;
            event.sigev_notify_thread_id = libc::syscall(libc::SYS_gettid) as c_int;

            let mut timer = ptr::null_mut();
            let is_created = libc::timer_create(libc::CLOCK_MONOTONIC, &mut event, &mut timer) == 0;
            let alarm = is_created.then(|| Self(timer))?;
            (libc::timer_settime(timer, 0, &period, ptr::null_mut()) == 0).then_some(alarm)
        }
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        // SAFETY: This value owns the timer.
        unsafe { libc::timer_delete(self.0) };
    }
}

fn install_handler() -> bool {
    // SAFETY: Zero is valid for each field, and the handler has the signature for `SA_SIGINFO`.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(SIGNAL, ptr::null(), &mut action);
        let is_unused = action.sa_sigaction == libc::SIG_DFL;

        action.sa_sigaction = on_signal as *const () as usize;
        // The code that the handler resumes can block too.
        action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART | libc::SA_NODEFER;
        is_unused && libc::sigaction(SIGNAL, &action, ptr::null_mut()) == 0
    }
}

extern "C" fn on_signal(_: c_int, _: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: With `SA_SIGINFO`, the kernel passes the context of the interrupted code.
    let registers = unsafe { &(*context.cast::<libc::ucontext_t>()).uc_mcontext };
    if !is_waiting(registers) {
        return BLOCKED_SIGNALS.set(0);
    }

    BLOCKED_SIGNALS.set(BLOCKED_SIGNALS.get() + 1);
    if BLOCKED_SIGNALS.get() == BLOCKED_SIGNALS_MIN
        && let Some(execution) = Execution::current()
    {
        BLOCKED_SIGNALS.set(0);
        execution.on_thread_blocked();
    }
}

/// Returns `true` if the kernel will restart a futex wait of `libc::syscall` that has no timeout.
fn is_waiting(registers: &libc::mcontext_t) -> bool {
    #[cfg(target_arch = "x86_64")]
    let [address, call, operation, timeout] =
        [libc::REG_RIP, libc::REG_RAX, libc::REG_RSI, libc::REG_R10]
            .map(|index| registers.gregs[index as usize] as u64);
    #[cfg(target_arch = "aarch64")]
    let (address, [_, operation, _, timeout, _, _, _, _, call, ..]) =
        (registers.pc, registers.regs);

    let command = operation as c_int & libc::FUTEX_CMD_MASK;
    address.wrapping_sub(libc::syscall as *const () as u64) < SYSCALL_BYTES_MAX
        && call == libc::SYS_futex as u64
        && [libc::FUTEX_WAIT, libc::FUTEX_WAIT_BITSET].contains(&command)
        && timeout == 0
}
