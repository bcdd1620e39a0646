//! A drop-in replacement for `libdlm`, the C library of the Linux kernel's distributed lock
//! manager.
//!
//! Existing programs run unmodified. The library has the same functions, structs and behavior as
//! `libdlm` 4, but sends requests to the host's agent (`rmd --agent --dlm`) instead of the kernel.
//! It connects to `/run/rm/dlm.sock` unless `RM_DLM_SOCKET` specifies another path.
//!
//! # Examples
//!
//! Link with `-ldlm`.
//!
//! ```c
//! #include <stdint.h>
//! #include <sys/types.h>
//! #include <libdlm.h>
//!
//! int main(void) {
//!     struct dlm_lksb lksb = {0};
//!     if (dlm_lock_wait(LKM_EXMODE, &lksb, 0, "job", 3, 0, 0, 0, 0) != 0)
//!         return 1;
//!     if (lksb.sb_status != 0)
//!         return 1; /* The lock was not granted. */
//!     /* The lock is held here. */
//!     return dlm_unlock_wait(lksb.sb_lkid, 0, &lksb) != 0;
//! }
//! ```
//!
//! # Implementation
//!
//! ```text
//! exports      the functions declared in libdlm.h
//! extensions   counters, groups and deadlock detection between processes
//! handles      the table of open lockspaces, and fork handling
//! space        an open lockspace: calls and notice dispatch
//! exchange     requests, their answers and their effects on status blocks
//! outstanding  the completions that the agent still owes
//! socket       packet I/O and status codes
//! block        lock status blocks in the program's memory
//! kill_switch  lets an unprivileged agent kill a process whose locks are lost
//! threads      thread cancellation and stack sizes
//! packet       the agent protocol, shared with rm-dlm
//! ```
//!
//! **Unsafe code** in `exports` and `block` accesses the program's memory and runs its callbacks.
//! It relies on the requirements in `libdlm.h` and makes no alignment assumptions. In `handles` and
//! `kill_switch`, unsafe code calls the C library and takes ownership of descriptors.
//!
//! **Threads.** The library starts a thread only if the program requests one with
//! `dlm_pthread_init`, or opens the default lockspace with `lock_resource`. That thread runs the
//! program's own code, so it inherits its creator's signal mask, as in the original library.
//! Without the thread, a blocking call reads notices itself, and runs the callbacks for
//! any that arrive before its own. Only one thread reads at a time. No mutex is held during a
//! callback, so callbacks may call into the library.
//!
//! **Two libraries** are built from this source. `libdlm_lt`, for single-threaded programs, omits
//! the thread functions, and its blocking calls return -1 if the lock is not granted.

mod block;
mod calls;
mod exchange;
pub mod exports;
pub mod extensions;
mod handles;
mod kill_switch;
mod outstanding;
mod socket;
mod space;
mod threads;

#[path = "../../dlm/src/packet.rs"]
#[expect(dead_code, unreachable_pub, reason = "the daemon uses the rest")]
mod packet;
