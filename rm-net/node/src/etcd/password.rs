//! The password for etcd, which may be rotated in a file.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::sys::task;
use rm_process::{FixedPath, Unpoisoned as _};

/// Maximum number of bytes to read from the file.
const BYTES_MAX: u64 = 1 << 20;

/// A password and the file that it may be replaced from. Clones share the accepted password.
#[derive(Clone)]
pub(super) struct Password {
    /// The password that etcd last accepted, or else the configured one.
    accepted: Arc<Mutex<String>>,
    pub(super) file: Option<FixedPath>,
}

impl Password {
    pub(super) fn new(password: &str) -> Self {
        Self {
            accepted: Arc::new(Mutex::new(password.into())),
            file: None,
        }
    }

    /// Returns the passwords to try: the one in the file, and then the last accepted one. The file
    /// and etcd can therefore be changed in either order.
    pub(super) async fn candidates(&self) -> Vec<String> {
        let mut candidates = Vec::new();
        if let Some(file) = self.file.clone() {
            let read = task::spawn_blocking(move || first_line(file.resolved()));
            candidates.extend(read.await.ok().flatten());
        }
        candidates.push(self.accepted.lock().unpoisoned().clone());
        candidates.dedup();
        candidates
    }

    pub(super) fn on_accepted(&self, password: String) {
        *self.accepted.lock().unpoisoned() = password;
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password")
    }
}

/// Returns the first line without a byte order mark, or `None` if it is empty or unreadable.
fn first_line(path: &Path) -> Option<String> {
    // A pipe can be read only once, and opening it again could block.
    fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    let mut text = String::new();
    let mut file = File::open(path).ok()?.take(BYTES_MAX);
    file.read_to_string(&mut text).ok()?;
    let line = text.trim_start_matches('\u{feff}').lines().next()?;
    (!line.is_empty()).then(|| line.into())
}
