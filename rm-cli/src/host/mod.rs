//! Local mechanisms that both programs use: lease supervision, and the socket and files of `libdlm`.

pub(crate) mod dlm_files;
pub(crate) mod dlm_socket;
pub(crate) mod lease_watch;
