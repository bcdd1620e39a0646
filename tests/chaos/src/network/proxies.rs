//! A network of in-process TCP proxies, for users who cannot create namespaces.
//!
//! ```text
//! standalone   client i -> its own proxy -> the server            so each client can be cut off
//! etcd         any node -> the server's proxy -> the server       the server's advertised address
//!              server i -> its own proxy -> etcd
//! ```
//!
//! The sender of a connection can be identified only by the proxy that it uses. A server advertises
//! one address, so all nodes share that server's proxy. The server can therefore be isolated from
//! all nodes together, but the only pair that can be partitioned is a server and etcd. An isolated
//! server's outgoing connections still work. Namespaces are more realistic, so this network is only
//! a fallback.
//!
//! Data sent over a cut link is delivered when the fault ends, as TCP retransmission would do.
//! While nothing listens behind a proxy, connections to it are closed immediately.

use std::net::{SocketAddr, TcpListener as Bound};
use std::time::Duration;

use rm_test_support::proxy::{Cable, Proxy};

use super::{Condition, Link};
use crate::participant::{Coordinator, Group, Layout, Participant};

/// The added latency of a slow link.
const DELAY: Duration = Duration::from_millis(150);

#[derive(Debug)]
pub(super) struct Proxies {
    routes: Vec<Route>,
    layout: Layout,
    /// The listen address of etcd, which is chosen before it starts.
    etcd: Option<SocketAddr>,
}

/// A proxy and the links that it carries.
#[derive(Debug)]
struct Route {
    /// The only participant that uses this proxy, or `None` if it is shared.
    from: Option<Participant>,
    to: Participant,
    proxy: Proxy,
}

impl Proxies {
    pub(super) async fn new(layout: &Layout) -> Result<Self, String> {
        let mut routes = Vec::new();
        let etcd = match layout.coordinator {
            Coordinator::Standalone => None,
            Coordinator::Etcd => Some(free_address()?),
        };
        for server in layout.of(Group::Server) {
            match layout.coordinator {
                Coordinator::Standalone => {
                    let clients = layout.networked(Group::Client);
                    for client in clients.into_iter().chain([Participant::Agent]) {
                        routes.push(Route::new(Some(client), server).await?);
                    }
                }
                Coordinator::Etcd => {
                    routes.push(Route::new(None, server).await?);
                    routes.push(Route::new(Some(server), Participant::Etcd).await?);
                }
            }
        }
        Ok(Self {
            routes,
            layout: *layout,
            etcd,
        })
    }

    /// Returns `true` if links can be cut individually.
    pub(super) const fn any_link(&self) -> bool {
        matches!(self.layout.coordinator, Coordinator::Standalone)
    }

    pub(super) fn listen_address(&self, participant: Participant) -> Result<String, String> {
        match participant.group() {
            Group::Etcd => match self.etcd {
                Some(address) => Ok(address.to_string()),
                None => Err("this run has no etcd".into()),
            },
            Group::Server | Group::Agent | Group::Client => Ok("127.0.0.1:0".into()),
        }
    }

    pub(super) fn address(&self, from: Participant, to: Participant) -> String {
        let leads = |route: &&Route| route.leads(from, to);
        let route = self.routes.iter().find(leads);
        let address = route.map_or_else(String::new, |route| route.proxy.endpoint.clone());
        debug_assert!(!address.is_empty(), "no route from {from} to {to}");
        address
    }

    pub(super) fn advertised(&self, server: Participant) -> Option<String> {
        let shared = |route: &&Route| route.from.is_none() && route.to == server;
        let route = self.routes.iter().find(shared)?;
        Some(route.proxy.endpoint.clone())
    }

    pub(super) fn on_listening(&self, participant: Participant, address: &str) {
        for route in self.routes.iter().filter(|route| route.to == participant) {
            route.proxy.lead_to(address);
        }
    }

    /// Applies the link conditions to every proxy. A shared proxy is cut or slowed down only if all
    /// the links that it carries are.
    pub(super) fn set(&self, condition: impl Fn(Link) -> Condition) {
        let participants = self.layout.participants();
        for route in &self.routes {
            let users = || {
                let is_user = |&&participant: &&Participant| {
                    participant != route.to && route.leads(participant, route.to)
                };
                participants.iter().filter(is_user)
            };
            let all = |link: &dyn Fn(Participant) -> Link| {
                let all_are = |wanted| users().all(|&user| condition(link(user)) == wanted);
                if all_are(Condition::Cut) {
                    Condition::Cut
                } else if all_are(Condition::Slow) {
                    Condition::Slow
                } else {
                    Condition::Good
                }
            };
            route.set(all(&|user| (user, route.to)), all(&|user| (route.to, user)));
        }
    }
}

impl Route {
    async fn new(from: Option<Participant>, to: Participant) -> Result<Self, String> {
        let failed = |error| format!("cannot listen on this machine: {error}");
        let proxy = Proxy::bind().await.map_err(failed)?;
        Ok(Self { from, to, proxy })
    }

    /// Sets the condition of both directions: `up` toward the destination, and `down` back from it.
    fn set(&self, up: Condition, down: Condition) {
        let delay = |condition| match condition {
            Condition::Slow => DELAY,
            Condition::Good | Condition::Cut => Duration::ZERO,
        };
        self.proxy.set_delays(delay(up), delay(down));
        self.proxy.set(match (up, down) {
            (Condition::Cut, Condition::Cut) => Cable::Held,
            (Condition::Cut, _) => Cable::Mute,
            (_, Condition::Cut) => Cable::Deaf,
            _ => Cable::Good,
        });
    }

    fn leads(&self, from: Participant, to: Participant) -> bool {
        self.to == to && self.from.is_none_or(|own| own == from)
    }
}

/// Returns a currently unused loopback address.
fn free_address() -> Result<SocketAddr, String> {
    let bound = Bound::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    bound.map_err(|error| format!("cannot find a free port: {error}"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const fn cut_if(is_cut: bool) -> Condition {
        if is_cut {
            Condition::Cut
        } else {
            Condition::Good
        }
    }

    #[tokio::test]
    async fn one_way_cut_holds_data_until_it_ends() {
        let layout = Layout {
            servers: 1,
            clients: 2,
            coordinator: Coordinator::Standalone,
        };
        let (client, server) = (Participant::Client(1), Participant::Server(1));
        let proxies = Proxies::new(&layout).await.expect("made");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        proxies.on_listening(server, &address);
        let near = TcpStream::connect(proxies.address(client, server)).await;
        let mut near = near.expect("connected");
        let (mut far, _) = listener.accept().await.expect("accepted");
        proxies.set(|link| cut_if(link == (client, server)));
        near.write_all(b"up").await.expect("sent");
        far.write_all(b"down").await.expect("sent");
        let mut bytes = [0; 4];
        near.read_exact(&mut bytes).await.expect("received");
        assert_eq!(&bytes, b"down");
        assert!(
            far.try_read(&mut bytes).is_err(),
            "no data reaches the server"
        );
        proxies.set(|_| Condition::Good);
        far.read_exact(&mut bytes[..2]).await.expect("received");
        assert_eq!(&bytes[..2], b"up");
    }

    #[tokio::test]
    async fn shared_proxy_is_cut_only_when_all_its_links_are() {
        let layout = Layout {
            servers: 2,
            clients: 1,
            coordinator: Coordinator::Etcd,
        };
        let proxies = Proxies::new(&layout).await.expect("made");
        let server = Participant::Server(1);
        let is_shared = |route: &&Route| route.from.is_none() && route.to == server;
        let cable = || {
            let shared = proxies.routes.iter().find(is_shared);
            shared.expect("one for each server").proxy.cable()
        };
        proxies.set(|link| cut_if(link == (Participant::Client(1), server)));
        assert_eq!(cable(), Cable::Good);
        proxies.set(|(_, to)| cut_if(to == server));
        assert_eq!(cable(), Cable::Mute);
    }
}
