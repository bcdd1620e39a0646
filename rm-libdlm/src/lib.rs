//! The C library `libdlm`, for programs that were written for the lock manager of the Linux kernel.
//!
//! They run as they are: the library has the functions, the structs and the habits of `libdlm` 4, and asks the daemon of this
//! host (`rmd --agent --dlm`) instead of the kernel. `RM_DLM_SOCKET` says where that listens, if not at `/run/rm/dlm.sock`.
//!
//! ```text
//! exports      the functions of libdlm.h
//! handles      the table of open lockspaces, and fork
//! space        an open lockspace: its calls, its notices, and who reads them
//! block        the status block of a lock, in the memory of the program
//! kill_switch  lets an unprivileged agent kill a process whose locks are lost
//! packet       the messages to the agent: the file of that name in rm-dlm
//! ```
//!
//! **Unsafe code** in `exports` and `block` reads and writes the program's memory and calls its
//! routines. It relies on what `libdlm.h` requires of programs, and assumes no alignment. In
//! `handles` and `kill_switch`, unsafe code calls the C library and takes over descriptors.
//!
//! **Threads.** The library has none, unless the program asks for one (`dlm_pthread_init`). Notices are read by whoever waits: a
//! call that waits reads them itself if nobody else does, and runs the routines of others that come before its own. One thread
//! reads at a time. No lock is held while a routine of the program runs, so that may call back in.
//!
//! **Two libraries** are made of this source. `libdlm_lt`, for programs without threads, lacks the functions about threads, and
//! its waiting calls return -1 where the lock was not granted.

mod block;
pub mod exports;
mod handles;
mod kill_switch;
mod space;

#[path = "../../rm-dlm/src/packet.rs"]
#[expect(dead_code, unreachable_pub, reason = "the daemon uses the rest")]
mod packet;
