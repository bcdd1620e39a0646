//! The return of freed memory to the operating system.
//!
//! The GNU C library releases memory only at the end of its heap, so one live allocation can keep
//! the memory of a million evicted resources resident. Other allocators need no help.

use core::time::Duration;

use rm_core::driver::Driver;
use rm_core::runtime::Domain;
use rm_core::time::Time;

/// The memory of a live resource, as a multiple of the memory of a compact resource.
const LIVE_WEIGHT: u64 = 8;

/// Minimum freed memory for which the heap is trimmed, in compact resources.
const FREED_MIN: u64 = 256 * LIVE_WEIGHT;

/// The policy that decides when to trim the heap. Trimming visits all free memory, so it runs only
/// in two cases:
///
/// * The memory of the resources has fallen by a quarter and has then stopped falling.
/// * One lease has passed since the last view change. The ledger copies and the claims of the
///   moved resources have then been freed.
#[derive(Debug, Default)]
pub(crate) struct HeapTrimmer {
    /// The most memory that the resources have used since the last trim, in compact resources.
    peak: u64,
    previous: u64,
    epoch: u32,
    /// The time at which the last view change is over.
    settled_at: Option<Time>,
}

impl HeapTrimmer {
    /// Records the state of `domain` in the view `epoch`, and trims the heap if that is due.
    pub(crate) fn observe(&mut self, domain: &Domain, epoch: u32, lease: Duration) {
        let memory = Driver::of(domain).resource_count()
            + (LIVE_WEIGHT - 1) * Driver::of(domain).live_count();
        let has_shrunk = self.has_shrunk(memory);
        let has_settled = self.has_settled(Driver::of(domain).now(), epoch, lease);
        if has_shrunk || has_settled {
            trim();
        }
    }

    fn has_shrunk(&mut self, memory: u64) -> bool {
        let is_falling = memory < core::mem::replace(&mut self.previous, memory);
        self.peak = self.peak.max(memory);
        let is_due = !is_falling && self.peak - memory >= FREED_MIN.max(self.peak / 4);
        if is_due {
            self.peak = memory;
        }
        is_due
    }

    fn has_settled(&mut self, now: Time, epoch: u32, lease: Duration) -> bool {
        if core::mem::replace(&mut self.epoch, epoch) != epoch {
            self.settled_at = Some(now.after(lease));
        }
        self.settled_at.take_if(|at| *at <= now).is_some()
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "`malloc_trim` is a C function")]
fn trim() {
    // SAFETY: the declaration matches `malloc.h`. The function is thread-safe, accepts any argument
    // and affects only free memory.
    unsafe extern "C" {
        safe fn malloc_trim(pad: usize) -> core::ffi::c_int;
    }
    malloc_trim(0);
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
const fn trim() {}

/// Keeps the size from which memory is returned at 1 MiB. The GNU C library would raise it to the
/// size of a handover's buffers, and trimming does not shrink the end of a thread's heap.
pub fn fix_heap_thresholds() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "`mallopt` is a C function")]
    {
        // SAFETY: the declaration matches `malloc.h`. The function locks the heap, and rejects
        // invalid arguments.
        unsafe extern "C" {
            safe fn mallopt(option: core::ffi::c_int, value: core::ffi::c_int) -> core::ffi::c_int;
        }
        let (trim_threshold, mmap_threshold) = (-1, -3);
        mallopt(trim_threshold, 1 << 20);
        mallopt(mmap_threshold, 1 << 20);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trims(counts: &[u64]) -> Vec<usize> {
        let mut trimmer = HeapTrimmer::default();
        (0..counts.len())
            .filter(|&at| trimmer.has_shrunk(counts[at]))
            .collect()
    }

    #[test]
    fn heap_is_trimmed_once_when_eviction_has_ended() {
        assert_eq!(trims(&[9_000, 5_000, 10, 10, 10]), [3]);
    }

    #[test]
    fn heap_is_trimmed_once_one_lease_after_the_last_view_change() {
        let mut trimmer = HeapTrimmer::default();
        let epochs = [7, 7, 8, 8, 8, 8, 8];

        let is_due = |&second: &usize| {
            let now = Time::ZERO.after(Duration::from_secs(second as u64));
            trimmer.has_settled(now, epochs[second], Duration::from_secs(3))
        };
        assert!((0..epochs.len()).filter(is_due).eq([5]));
    }

    #[test]
    fn steady_load_causes_no_trim() {
        assert!(trims(&[9_000, 8_000, 8_500, 7_000, 9_000]).is_empty());
    }
}
