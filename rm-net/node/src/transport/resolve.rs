//! Host name resolution through the system resolver.
//!
//! The system resolver blocks, so each lookup runs on its own thread. If no thread can be started,
//! the lookup runs on the current thread, whereas tokio's lookup would panic.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};

use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::HostPort;

/// Returns all addresses of a host. Cancel safe.
pub(super) async fn resolve(address: &HostPort) -> io::Result<Vec<SocketAddr>> {
    if let Ok(socket) = address.as_str().parse() {
        return Ok(vec![socket]);
    }
    let text = address.as_str().to_owned();
    let (tell, told) = oneshot::channel();
    let asked = rm_process::spawn_thread("rm-resolve", move || {
        // The caller may have stopped waiting.
        let _ = tell.send(look_up(&text));
    });
    if asked.is_err() {
        return look_up(address.as_str());
    }
    let gone = |_| io::Error::other("the host name lookup failed");
    told.await.map_err(gone)?
}

fn look_up(text: &str) -> io::Result<Vec<SocketAddr>> {
    text.to_socket_addrs().map(Vec::from_iter)
}

/// Connects to the first of `sockets` that accepts the connection. Cancel safe.
pub(super) async fn connect(sockets: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for socket in sockets {
        match TcpStream::connect(socket).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Address;

    fn host(text: &str) -> HostPort {
        match text.parse() {
            Ok(Address::Tcp(address)) => address,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn ip_addresses_are_parsed_and_names_are_resolved() {
        let resolved = resolve(&host("[::1]:7")).await.expect("an address");
        assert_eq!(resolved, ["[::1]:7".parse().expect("an address")]);
        let resolved = resolve(&host("localhost:7")).await.expect("a name");
        assert!(resolved.iter().all(|one| one.ip().is_loopback()));
        assert!(!resolved.is_empty());
    }
}
