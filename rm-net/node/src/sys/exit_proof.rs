//! Proof from the kernel that a client on a Unix socket has exited.
//!
//! The client attaches a file descriptor to the first bytes of each connection. The descriptor
//! becomes readable when nothing can use the client's locks anymore. Usually it is a pidfd of the
//! client's process. A client that guards other processes passes an eventfd instead.
//!
//! A proxy that copies bytes does not forward the descriptor. The lease then applies as usual.

use std::sync::{Arc, Mutex};

use super::OwnedFd;

/// The descriptor that a client passes to its creditor.
#[derive(Clone, Debug)]
pub(crate) enum ExitProof {
    /// A pidfd of this process, if the system provides one.
    OwnProcess,
    /// A descriptor that another process makes readable.
    #[cfg_attr(windows, expect(dead_code, reason = "no socket can carry it"))]
    Signaled(Arc<OwnedFd>),
}

/// The proof that all connections of one client offer, until the client withdraws it.
pub(crate) type OfferedProof = Arc<Mutex<Option<ExitProof>>>;
