//! Host-local support code for `rmd` and `rmctl`: lease supervision, and the socket and files that
//! `libdlm` programs use.

#[cfg(target_os = "linux")]
pub(crate) mod dlm_files;
#[cfg(target_os = "linux")]
pub(crate) mod dlm_socket;
pub(crate) mod lease_watch;

/// Raises the limit of open files as far as this process may, and returns the new limit.
#[cfg(any(target_os = "linux", feature = "http"))]
pub(crate) fn raise_file_limit() -> u64 {
    use rustix::process::{Resource, getrlimit, setrlimit};

    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
