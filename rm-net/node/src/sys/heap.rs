//! The return of freed memory to the operating system.
//!
//! The GNU C library releases memory only at the end of its heap, so one live allocation can keep
//! the memory of a million evicted resources resident. Other allocators need no help.

/// Minimum number of evicted resources for which the heap is trimmed.
const EVICTED_MIN: u64 = 256;

/// The policy that decides when to trim the heap. Trimming visits all free memory, so it runs only
/// after the number of resources has fallen by a quarter and has then stopped falling.
#[derive(Debug, Default)]
pub(crate) struct HeapTrimmer {
    /// The highest number of resources since the last trim.
    peak: u64,
    previous: u64,
}

impl HeapTrimmer {
    /// Records the current number of resources, and trims the heap if that is due.
    pub(crate) fn observe(&mut self, resources: u64) {
        if self.is_due(resources) {
            trim();
        }
    }

    fn is_due(&mut self, resources: u64) -> bool {
        let is_falling = resources < core::mem::replace(&mut self.previous, resources);
        self.peak = self.peak.max(resources);
        let is_due = !is_falling && self.peak - resources >= EVICTED_MIN.max(self.peak / 4);
        if is_due {
            self.peak = resources;
        }
        is_due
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

#[cfg(test)]
mod tests {
    use super::*;

    fn trims(counts: &[u64]) -> Vec<usize> {
        let mut trimmer = HeapTrimmer::default();
        (0..counts.len())
            .filter(|&at| trimmer.is_due(counts[at]))
            .collect()
    }

    #[test]
    fn heap_is_trimmed_once_when_eviction_has_ended() {
        assert_eq!(trims(&[9_000, 5_000, 10, 10, 10]), [3]);
    }

    #[test]
    fn steady_load_causes_no_trim() {
        assert!(trims(&[9_000, 8_000, 8_500, 7_000, 9_000]).is_empty());
    }
}
