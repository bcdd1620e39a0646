//! Local mechanisms that both programs use: lease supervision, and the socket and files of
//! `libdlm`.

#[cfg(target_os = "linux")]
pub(crate) mod dlm_files;
#[cfg(target_os = "linux")]
pub(crate) mod dlm_socket;
pub(crate) mod lease_watch;
