//! Paths that keep their meaning when the working directory changes.

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum length of a path in bytes, leaving space for a suffix such as `.wait`.
const PATH_BYTES_MAX: usize = 4_000;

/// A path that is resolved against the working directory once, when it is created.
///
/// A relative path normally becomes an absolute one. That fails if the result is too long, or if
/// the user may not search a directory above the working directory. On Linux, the working
/// directory is then kept open and reached through `/proc/self/fd`.
///
/// Two values are equal if their paths were written the same way. Clones are cheap.
///
/// # Examples
///
/// ```
/// use std::path::Path;
///
/// use rm_process::FixedPath;
///
/// let path = FixedPath::new("locks/job");
/// assert_eq!(path.given(), Path::new("locks/job"));
/// assert!(path.resolved().is_absolute());
/// ```
#[derive(Clone)]
pub struct FixedPath(Arc<PathForms>);

struct PathForms {
    given: PathBuf,
    /// The resolved path, or `None` if `given` does not depend on the working directory.
    resolved: Option<PathBuf>,
    /// The descriptor that `resolved` refers to, if any.
    _directory: Option<File>,
}

impl FixedPath {
    /// Resolves `path` against the current working directory.
    ///
    /// If that directory cannot be determined, the result names no file, so using it fails.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self::with_max_len(path, PATH_BYTES_MAX)
    }

    /// Like [`new`](Self::new), for a system call that accepts at most `bytes_max` bytes.
    pub fn with_max_len(path: impl Into<PathBuf>, bytes_max: usize) -> Self {
        let given = path.into();
        let (resolved, directory) = if given.is_absolute() || given.as_os_str().is_empty() {
            (None, None)
        } else {
            let (resolved, directory) = resolve(&given, bytes_max);
            (Some(resolved), directory)
        };
        Self(Arc::new(PathForms {
            given,
            resolved,
            _directory: directory,
        }))
    }

    /// Returns the path as the user wrote it, for messages.
    #[must_use]
    pub fn given(&self) -> &Path {
        &self.0.given
    }

    /// Returns the path for system calls. It is only valid while this value or a clone exists.
    #[must_use]
    pub fn resolved(&self) -> &Path {
        self.0.resolved.as_ref().unwrap_or(&self.0.given)
    }
}

fn resolve(relative: &Path, bytes_max: usize) -> (PathBuf, Option<File>) {
    let directory = std::env::current_dir().ok();
    let is_reachable = directory.as_deref().is_some_and(Path::is_dir);
    let absolute = directory.map_or_else(PathBuf::new, |directory| directory.join(relative));
    if is_reachable && absolute.as_os_str().len() <= bytes_max {
        return (absolute, None);
    }
    match open_working_directory() {
        Some((link, descriptor)) => (link.join(relative), Some(descriptor)),
        None => (absolute, None),
    }
}

/// Opens the working directory. Returns its short path under `/proc/self/fd`, and the descriptor.
#[cfg(any(target_os = "android", target_os = "linux"))]
fn open_working_directory() -> Option<(PathBuf, File)> {
    use std::os::fd::AsRawFd as _;

    use rustix::fs::{Mode, OFlags};

    let descriptor = rustix::fs::open(".", OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let link = PathBuf::from(format!("/proc/self/fd/{}", descriptor.as_raw_fd()));
    link.is_dir().then_some((link, descriptor.into()))
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
const fn open_working_directory() -> Option<(PathBuf, File)> {
    None
}

impl PartialEq for FixedPath {
    fn eq(&self, other: &Self) -> bool {
        self.given() == other.given()
    }
}

impl Eq for FixedPath {}

impl fmt::Debug for FixedPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.given().fmt(f)
    }
}
