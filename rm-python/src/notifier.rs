//! The file descriptor on which Python waits for operations.

use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Wake, Waker};
use std::{io, mem};

use pyo3::prelude::*;
use rm_process::{ProcessBound, Unpoisoned as _};

use crate::error::inherited;

/// A file descriptor that becomes readable when an operation is woken.
#[pyclass(frozen, name = "Notifier", module = "rmlock._native")]
pub(crate) struct PyNotifier(ProcessBound<Arc<WokenKeys>>);

struct WokenKeys {
    reader: OwnedFd,
    /// The other end of `reader`, unless that is an eventfd.
    writer: Option<OwnedFd>,
    /// The woken operations. A waker is used once, so there are at most a few keys for each.
    keys: Mutex<Vec<u64>>,
}

/// A waker that does not keep the descriptor open after the wait has ended.
struct KeyWaker(Weak<WokenKeys>, u64);

impl PyNotifier {
    pub(crate) fn waker(&self, key: u64) -> Waker {
        Arc::new(KeyWaker(Arc::downgrade(&self.0), key)).into()
    }
}

#[pymethods]
impl PyNotifier {
    #[new]
    fn new() -> PyResult<Self> {
        let ((reader, writer), keys) = (open()?, Mutex::default());
        Ok(Self(ProcessBound::new(Arc::new(WokenKeys {
            reader,
            writer,
            keys,
        }))))
    }

    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    fn is_inherited(&self) -> bool {
        ProcessBound::is_inherited(&self.0)
    }

    /// Resets the descriptor, and returns the keys of the woken operations.
    fn take(&self) -> PyResult<Vec<u64>> {
        if self.is_inherited() {
            return Err(inherited());
        }
        // Read first, so that a concurrent wakeup is either returned or signaled again.
        let _ = rustix::io::read(&self.0.reader, &mut [0; 8]);
        Ok(mem::take(&mut self.0.keys.lock().unpoisoned()))
    }
}

impl Wake for KeyWaker {
    fn wake(self: Arc<Self>) {
        let Some(woken) = self.0.upgrade() else {
            return;
        };
        let is_first = {
            let mut keys = woken.keys.lock().unpoisoned();
            keys.push(self.1);
            keys.len() == 1
        };
        if is_first {
            // The write fails only if the descriptor is full, and therefore readable.
            let writer = woken.writer.as_ref().unwrap_or(&woken.reader);
            let _ = rustix::io::write(writer, &1_u64.to_ne_bytes());
        }
    }
}

fn open() -> io::Result<(OwnedFd, Option<OwnedFd>)> {
    #[cfg(target_os = "linux")]
    {
        use rustix::event::{EventfdFlags, eventfd};
        let flags = EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK;
        Ok((eventfd(0, flags)?, None))
    }
    #[cfg(not(target_os = "linux"))]
    {
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&reader, true)?;
        rustix::io::ioctl_fionbio(&writer, true)?;
        Ok((reader.into(), Some(writer.into())))
    }
}
