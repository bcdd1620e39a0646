//! The connections of a command that queries the servers repeatedly.

use std::sync::Arc;

use rm_core::view::View;

use super::{Servers, ServiceCheck};
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;

/// Connections that are replaced whenever they are incomplete or outdated.
#[derive(Debug)]
pub(crate) struct Reconnecting {
    endpoints: Vec<String>,
    pub(crate) output: Output,
    servers: Option<Servers>,
    /// The last view of the cluster, if an endpoint was one of its members.
    cluster: Option<Arc<View>>,
}

impl Reconnecting {
    pub(crate) const fn new(endpoints: Vec<String>, output: Output) -> Self {
        Self {
            endpoints,
            output,
            servers: None,
            cluster: None,
        }
    }

    /// Returns connections to all servers that respond.
    pub(crate) async fn servers(&mut self) -> Result<&mut Servers, Failure> {
        let Some(mut known) = self.servers.take() else {
            return self.connect(self.output).await;
        };
        if !known.is_partial() && known.is_stale().await == Ok(false) {
            return Ok(self.servers.insert(known));
        }

        // A missing server must not be reported at each poll.
        known.close().await;
        self.connect(self.output.quiet()).await
    }

    /// Closes all connections.
    pub(crate) async fn close(self) {
        if let Some(servers) = self.servers {
            servers.close().await;
        }
    }

    /// Discovers the servers, and reports the missing ones to `notices`.
    async fn connect(&mut self, notices: Output) -> Result<&mut Servers, Failure> {
        let mut servers = match Servers::open(&self.endpoints, notices).await {
            Err(failure) if failure.exit == Exit::UNAVAILABLE => {
                self.ask_former_members().await.ok_or(failure)?
            }
            opened => opened?,
        };

        servers.service_check = ServiceCheck::Due {
            endpoints: self.endpoints.clone(),
            output: self.output,
        };
        let is_direct = servers.relays.is_empty();
        self.cluster = (servers.view.clone()).filter(|view| is_direct && view.members().len() > 1);
        Ok(self.servers.insert(servers))
    }

    /// Discovers the servers through the members of the last view, if it had several.
    async fn ask_former_members(&self) -> Option<Servers> {
        let known = self.cluster.as_ref()?;
        let members = known.members().iter();
        let addresses = Vec::from_iter(members.map(|member| member.address.to_string()));
        let servers = Servers::open(&addresses, self.output.quiet()).await.ok()?;

        // Another lock service may have taken over a member's address.
        if (servers.view.as_ref()).is_some_and(|view| !known.has_other_origin(view)) {
            return Some(servers);
        }
        servers.close().await;
        None
    }
}
