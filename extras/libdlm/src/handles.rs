//! The table of open lockspaces, including fork handling.
//!
//! A forked child inherits the sockets of every open lockspace and may keep using them, as it can
//! with the kernel's lock manager. The child does not inherit the parent's other threads, so any
//! mutex that they held stays locked forever. The child's first call therefore replaces each
//! inherited [`OpenSpace`] with a new one for the same sockets.

#![expect(unsafe_code, reason = "fork handlers and inherited descriptors")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::mem;
use std::os::fd::{FromRawFd as _, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use rm_process::Unpoisoned as _;
use rustix::io::Errno;
use rustix::process::{Pid, getpid};

use crate::space::OpenSpace;

/// The name of the lockspace used by functions that take no handle.
const DEFAULT: &[u8] = b"default";

/// The table of open lockspaces. It is never locked during a call to the agent, because `fork`
/// waits for this mutex.
static OPEN: Mutex<Handles> = Mutex::new(Handles {
    process: None,
    last: 0,
    last_before_fork: 0,
    default: None,
    detects_deadlocks: None,
    transaction: None,
    spaces: BTreeMap::new(),
});

thread_local! {
    /// Holds the mutex guard of [`OPEN`] while this thread is forking.
    static FORKING: RefCell<Option<MutexGuard<'static, Handles>>> = const { RefCell::new(None) };
}

/// The open lockspaces, by handle. Handles are never reused.
#[derive(Debug)]
struct Handles {
    /// The process that created the entries of `spaces`.
    process: Option<Pid>,
    last: usize,
    /// The last handle issued before the most recent fork. Handles up to this one may also be open
    /// in another process.
    last_before_fork: usize,
    default: Option<usize>,
    /// Whether requests without a transaction ID get the one of this process, once that is known.
    detects_deadlocks: Option<bool>,
    transaction: Option<u64>,
    spaces: BTreeMap<usize, Arc<OpenSpace>>,
}

impl Handles {
    /// Replaces the entries that were inherited from the parent process.
    fn inherit(&mut self) {
        self.last_before_fork = self.last;
        self.transaction = None;
        for space in self.spaces.values_mut() {
            // SAFETY: the descriptors stay open while their lockspace is in the table. The
            // `OpenSpace` that owned them is leaked below and becomes unreachable, so it never
            // closes them.
            let sockets = space.fds().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) });
            let own = space.inherit(sockets);
            mem::forget(mem::replace(space, Arc::new(own)));
        }
    }
}

fn lock_table() -> MutexGuard<'static, Handles> {
    OPEN.lock().unpoisoned()
}

/// Locks the table, and makes sure that its entries belong to this process.
fn handles() -> MutexGuard<'static, Handles> {
    // Use a flag, because a `Once` could stay locked forever after a fork. Relaxed ordering is
    // enough, because the flag publishes no data.
    static HAS_FORK_HANDLERS: AtomicBool = AtomicBool::new(false);
    if !HAS_FORK_HANDLERS.swap(true, Ordering::Relaxed) {
        // SAFETY: the handlers take no arguments and do not unwind. The C library removes them if
        // this library is unloaded.
        unsafe { libc::pthread_atfork(Some(before_fork), Some(in_parent), Some(in_child)) };
    }
    let mut handles = lock_table();
    let process = Some(getpid());
    if mem::replace(&mut handles.process, process) != process {
        handles.inherit();
    }
    handles
}

extern "C" fn before_fork() {
    let mut handles = lock_table();
    handles.last_before_fork = handles.last;
    let _ = FORKING.try_with(|forking| forking.replace(Some(handles)));
}

extern "C" fn in_parent() {
    drop(FORKING.try_with(RefCell::take));
}

extern "C" fn in_child() {
    if let Ok(Some(mut handles)) = FORKING.try_with(RefCell::take) {
        // Clear the ID explicitly, because a child in a new PID namespace may have the same ID as
        // its parent.
        handles.process = None;
    }
}

/// Opens a lockspace and returns its handle. `how` is the open mode described in
/// [`crate::packet::Open`].
pub(crate) fn open(name: &[u8], how: u32) -> Result<usize, Errno> {
    OpenSpace::open(name, how).map(insert)
}

/// Adds an open lockspace to the table and returns its handle.
pub(crate) fn insert(space: OpenSpace) -> usize {
    let mut handles = handles();
    handles.last += 1;
    let handle = handles.last;
    handles.spaces.insert(handle, Arc::new(space));
    handle
}

pub(crate) fn detect_deadlocks(is_enabled: bool) {
    handles().detects_deadlocks = Some(is_enabled);
}

/// Returns the transaction ID that stands for this process, or 0 if it has not opted in to deadlock
/// detection. The ID is random, because process IDs repeat across PID namespaces.
pub(crate) fn process_transaction() -> u64 {
    let mut handles = handles();
    let is_requested = || std::env::var_os("RM_DLM_DETECT_DEADLOCKS").is_some_and(|it| it == "1");
    if !*handles.detects_deadlocks.get_or_insert_with(is_requested) {
        return 0;
    }
    // A forked child inherits the hasher's keys, so the input must differ too.
    let random = || RandomState::new().hash_one((getpid(), std::time::Instant::now())) | (1 << 63);
    *handles.transaction.get_or_insert_with(random)
}

/// Returns the handle of the default lockspace if it is open.
pub(crate) fn default_if_open() -> Option<usize> {
    handles().default
}

/// Returns the handle of the default lockspace, which is opened on first use.
pub(crate) fn default() -> Result<usize, Errno> {
    if let Some(handle) = default_if_open() {
        return Ok(handle);
    }
    let opened = match open(DEFAULT, 0) {
        Err(Errno::NOENT) => open(DEFAULT, 1)?,
        opened => opened?,
    };
    let handle = *handles().default.get_or_insert(opened);
    if handle != opened {
        // Another thread opened it first.
        close(opened)?;
    }
    Ok(handle)
}

/// Closes the default lockspace if it is open.
#[cfg(not(feature = "lt"))]
pub(crate) fn close_default() -> Result<(), Errno> {
    let default = handles().default.take();
    default.map_or(Ok(()), close)
}

/// Returns the lockspace that `handle` refers to.
pub(crate) fn find(handle: usize) -> Result<Arc<OpenSpace>, Errno> {
    let space = handles().spaces.get(&handle).cloned();
    space.ok_or(Errno::NOTCONN)
}

/// Returns the lockspace whose notices arrive on `fd`, which may be a duplicate.
pub(crate) fn find_by_notices(fd: RawFd) -> Result<Arc<OpenSpace>, Errno> {
    let handles = handles();
    // Search the newest first, because a child that closed its inherited descriptors may have
    // reused their numbers.
    let mut spaces = handles.spaces.values().rev();
    let found = spaces.find(|space| space.fd() == fd);
    let found = found.or_else(|| {
        let file = Some(file_id(fd)?);
        let mut spaces = handles.spaces.values().rev();
        spaces.find(|space| file_id(space.fd()) == file)
    });
    found.cloned().ok_or(Errno::BADF)
}

/// Returns the device and inode of a descriptor, or `None` if it is not open.
fn file_id(fd: RawFd) -> Option<(libc::dev_t, libc::ino_t)> {
    let mut status = mem::MaybeUninit::uninit();
    // SAFETY: `fstat` accepts any number, and initializes `status` if it succeeds.
    let status =
        unsafe { (libc::fstat(fd, status.as_mut_ptr()) == 0).then(|| status.assume_init()) };
    status.map(|status| (status.st_dev, status.st_ino))
}

/// Returns `true` if a parent or a child of this process may also have the handle open.
pub(crate) fn is_shared(handle: usize) -> bool {
    handle <= handles().last_before_fork
}

/// Closes this process's copy of a handle.
pub(crate) fn close(handle: usize) -> Result<(), Errno> {
    // A waiting call returns, and may free its status block, as soon as the handle is gone.
    find(handle)?.exchange.close();
    let space = handles().spaces.remove(&handle);
    space.ok_or(Errno::NOTCONN)?.close();
    Ok(())
}
