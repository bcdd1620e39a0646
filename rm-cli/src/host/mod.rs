//! Host-local support code for `rmd` and `rmctl`: lease supervision, and the socket and files that
//! `libdlm` programs use.

#[cfg(target_os = "linux")]
pub(crate) mod dlm_files;
#[cfg(target_os = "linux")]
pub(crate) mod dlm_socket;
pub(crate) mod lease_watch;
