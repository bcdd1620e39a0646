//! The system clock behind the lease clock.
//!
//! Microsoft documents that the performance counter includes standby and hibernation, and that it
//! is independent of the system time. `Instant` guarantees neither, and hides the clock's origin.

use windows_sys::Win32::System::Performance::{QueryPerformanceCounter, QueryPerformanceFrequency};

/// The name of the clock behind `BootClock` on this system.
pub const CLOCK_NAME: &str = "QueryPerformanceCounter";

/// Whether `BootClock` includes time spent suspended on this system.
pub const COUNTS_SUSPEND: bool = true;

#[expect(unsafe_code, reason = "the counter has only a C interface")]
pub(crate) fn now_nanos() -> u64 {
    let [mut ticks, mut ticks_per_second] = [0; 2];
    // SAFETY: The pointers refer to local integers. With valid pointers, neither call fails.
    unsafe {
        QueryPerformanceFrequency(&raw mut ticks_per_second);
        QueryPerformanceCounter(&raw mut ticks);
    }
    (i128::from(ticks) * 1_000_000_000 / i128::from(ticks_per_second)) as u64
}
