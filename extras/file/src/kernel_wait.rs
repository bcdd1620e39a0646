//! Blocking lock calls that the caller can abandon.
//!
//! Only a signal interrupts a blocking lock call, and a library must not install signal handlers.
//! Each call therefore runs on its own thread. An abandoned call stays in the kernel until it gets
//! the lock, and then releases the lock immediately. A later wait for the same lock adopts the
//! abandoned call, so repeated timeouts do not accumulate threads.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::thread::{self, Thread};

use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::kind::{LockKind, Mode};
use crate::system::{self, FileId, LockConflict, LockableFile};

static CALLS: ProcessLocal<Mutex<LockCalls>> = ProcessLocal::new(Mutex::default);

/// The file of a call, and a unique sequence number.
type LockCallKey = (FileId, u64);

/// A call to [`system::wait`] on another thread. Dropping this value abandons the call.
#[derive(Debug)]
pub(crate) struct KernelWait(LockCallKey);

#[derive(Default)]
struct LockCalls {
    all: BTreeMap<LockCallKey, LockCall>,
    count: u64,
}

struct LockCall {
    /// The file, which is shared with the call's thread until the call returns.
    file: Arc<LockableFile>,
    /// The kind of lock that the file was opened for, which determines its access mode.
    purpose: (LockKind, Mode),
    conflict: LockConflict,
    /// The thread to unpark, or `None` if the call is abandoned.
    caller: Option<Thread>,
    outcome: Option<io::Result<()>>,
}

impl KernelWait {
    /// Starts waiting for `conflict` to end. The current thread is unparked when the call returns.
    pub(crate) fn start(
        file: LockableFile,
        purpose: (LockKind, Mode),
        conflict: LockConflict,
    ) -> io::Result<Self> {
        let caller = Some(thread::current());
        let mut calls = CALLS.lock().unpoisoned();
        let is_same = |call: &LockCall| call.purpose == purpose && call.conflict == conflict;
        if let Some((key, call)) = calls.abandoned(file.id()).find(|(_, call)| is_same(call)) {
            call.caller = caller;
            return Ok(Self(*key));
        }
        calls.count += 1;
        let key = (file.id(), calls.count);
        let file = Arc::new(file);
        let shared = Arc::clone(&file);
        rm_process::spawn_thread("rm-file-wait", move || run(key, shared, conflict))?;
        let call = LockCall {
            file,
            purpose,
            conflict,
            caller,
            outcome: None,
        };
        calls.all.insert(key, call);
        Ok(Self(key))
    }

    /// Returns the file once the call has returned. The file is not necessarily locked, so the
    /// caller must continue with [`system::try_lock`].
    pub(crate) fn take_file(&self) -> Option<io::Result<LockableFile>> {
        let mut calls = CALLS.lock().unpoisoned();
        let outcome = calls.all.get_mut(&self.0)?.outcome.take()?;
        let file = Arc::into_inner(calls.all.remove(&self.0)?.file);
        let file = file.expect("the thread drops its reference before it stores the outcome");
        Some(outcome.map(|()| file))
    }
}

impl Drop for KernelWait {
    fn drop(&mut self) {
        let mut calls = CALLS.lock().unpoisoned();
        match calls.all.get_mut(&self.0) {
            Some(call) if call.outcome.is_none() => call.caller = None,
            _ => drop(calls.all.remove(&self.0)),
        }
    }
}

impl LockCalls {
    fn abandoned(&mut self, file: FileId) -> impl Iterator<Item = (&LockCallKey, &mut LockCall)> {
        let calls = self.all.range_mut((file, 0)..=(file, u64::MAX));
        calls.filter(|(_, call)| call.caller.is_none())
    }
}

/// Releases any locks that abandoned calls have just received on `file`. Returns the number of
/// abandoned calls. Each of them receives a lock at most once.
pub(crate) fn release_abandoned(file: FileId) -> usize {
    let mut count = 0;
    for (_, call) in CALLS.lock().unpoisoned().abandoned(file) {
        call.file.release();
        count += 1;
    }
    count
}

fn run(key: LockCallKey, file: Arc<LockableFile>, conflict: LockConflict) {
    let outcome = system::wait(&file, conflict);
    drop(file);
    let mut calls = CALLS.lock().unpoisoned();
    if let Some(call) = calls.all.get_mut(&key)
        && let Some(caller) = call.caller.clone()
    {
        call.outcome = Some(outcome);
        drop(calls);
        caller.unpark();
    } else {
        // Unlock the file under the mutex, so that `release_abandoned` cannot miss the lock.
        calls.all.remove(&key);
    }
}
