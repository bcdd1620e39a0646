//! The host agent (`rmd --agent`) and the socket on which it listens.
//!
//! An agent is a relay (a server that borrows from another server) for the processes of one
//! machine, which reach it over a Unix socket. When a process releases a lock, the lock's credit
//! stays cached at the agent, under the agent's lease. The next process can then acquire the lock
//! without network traffic.

use std::path::PathBuf;
use std::sync::LazyLock;

pub(crate) use rm_node::internal::find_agent as found;
use rm_node::internal::{create_agent_dir, default_agent_socket};

use crate::io::exit::Failure;

/// Returns the default listen address of an agent that runs in this process.
pub(crate) fn own_address() -> &'static str {
    static ADDRESS: LazyLock<String> = LazyLock::new(|| {
        let path = default_agent_socket();
        format!("unix:{}", path.display())
    });
    &ADDRESS
}

/// Returns the default socket directory of an agent that runs in this process.
pub(crate) fn own_dir() -> PathBuf {
    let mut socket = default_agent_socket();
    socket.pop();
    socket
}

/// Fails if an agent or relay is configured to borrow from its own listen address.
pub(crate) fn reject_self_as_creditor(
    listen: &[String],
    creditors: &[String],
) -> Result<(), Failure> {
    let Some(own) = listen.iter().find(|one| creditors.contains(one)) else {
        return Ok(());
    };
    let error = format!("the server would borrow from itself at {own}");
    Err(Failure::config(error)
        .hint("set --creditor to the addresses of the cluster, not to the address of this server"))
}

/// Creates the agent's default socket directory, unless it already exists.
pub(crate) fn make_own_dir() -> Result<(), Failure> {
    let dir = own_dir();
    // The directory can be world-readable, because the socket's own mode controls access.
    create_agent_dir(&dir).map_err(|error| {
        let what = format!("cannot create the directory {}", dir.display());
        Failure::system(&what, &error)
            .hint("choose another socket path with --listen unix:PATH or RM_LISTEN")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::exit::Exit;

    #[test]
    fn an_agent_does_not_borrow_from_itself() {
        let own = ["unix:/tmp/a.sock".to_owned()];
        let failure =
            reject_self_as_creditor(&own, &own).expect_err("the agent is its own creditor");
        assert_eq!(failure.exit, Exit::CONFIG);
        let other = ["10.0.0.1:7600".to_owned()];
        assert_eq!(reject_self_as_creditor(&own, &other), Ok(()));
    }
}
