//! Polls the state of one lock name repeatedly, for commands that wait for a change.
//!
//! Each poll queries the servers once. If a connection has broken or the cluster view has changed,
//! the poller reconnects once. If that does not help, the poll fails.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::modes::TypeDescription;

use crate::io::exit::Failure;
use crate::io::output::Output;
use crate::remote::servers::Servers;
use crate::remote::types;
use crate::report::why::evidence::Observation;
use crate::report::why::graph::Graph;

/// A poller for the state of the resources with one name.
#[derive(Debug)]
pub(crate) struct ChangePoller<'a> {
    endpoints: &'a [String],
    name: &'a ResourceKey,
    /// If set, these resources are polled instead of those that are called `name`.
    only: Option<(TypeId, Vec<ResourceKey>)>,
    /// The type that the caller has learned from the first endpoint, which may be a relay.
    expected: Option<TypeDescription>,
    output: Output,
    servers: Option<Servers>,
    /// Whether unreachable servers have already been reported. They are reported only once.
    is_told: bool,
    /// The [refusal](Servers::refusal) during the last poll.
    refusal: Option<Failure>,
}

impl<'a> ChangePoller<'a> {
    pub(crate) const fn new(
        endpoints: &'a [String],
        name: &'a ResourceKey,
        output: Output,
    ) -> Self {
        Self {
            endpoints,
            name,
            only: None,
            expected: None,
            output,
            servers: None,
            is_told: false,
            refusal: None,
        }
    }

    /// Makes each poll return one graph for each of the resources `keys` of one type.
    pub(crate) fn restrict(&mut self, type_id: TypeId, keys: Vec<ResourceKey>) {
        self.only = Some((type_id, keys));
    }

    /// Makes each poll fail unless the servers have the type `expected`.
    pub(crate) fn expect_type(&mut self, expected: TypeDescription) {
        self.expected = Some(expected);
    }

    /// Returns the current graph of each resource that has or covers this name. If there is none,
    /// returns a single empty graph.
    pub(crate) async fn poll(&mut self) -> Result<Vec<Graph>, Failure> {
        let known = match self.servers.take() {
            Some(servers) => self.ask(servers).await.ok().flatten(),
            None => None,
        };
        let mut graphs = match known {
            Some(graphs) => graphs,
            None => {
                let output = if std::mem::replace(&mut self.is_told, true) {
                    self.output.quiet()
                } else {
                    self.output
                };
                let mut servers = Servers::open(self.endpoints, output).await?;
                self.refusal = servers.refusal();
                if let Some(expected) = &self.expected {
                    types::require_same(&mut servers, expected).await?;
                }
                self.ask(servers).await?.unwrap_or_default()
            }
        };
        if graphs.is_empty() {
            // The cluster view changed during the query.
            let doubt = "the cluster membership changed during the query".into();
            graphs.push(Graph::unreported(self.name, vec![doubt]));
        }
        Ok(graphs)
    }

    /// Fails if `graphs` show no use of the lock, and no later poll can prove that it is free.
    pub(crate) fn require_access(&self, graphs: &[Graph]) -> Result<(), Failure> {
        match &self.refusal {
            Some(refusal) if graphs.iter().all(Graph::is_undecided) => Err(refusal.clone()),
            _ => Ok(()),
        }
    }

    /// Queries the servers, and keeps the connections if all servers responded. Returns `None` if
    /// the server list is stale and the caller must reconnect.
    async fn ask(&mut self, mut servers: Servers) -> Result<Option<Vec<Graph>>, Failure> {
        if servers.is_stale().await? {
            servers.close().await;
            return Ok(None);
        }
        let mut graphs = Vec::new();
        match &self.only {
            None => {
                let found = Observation::of_name(&mut servers, self.name).await?;
                graphs.extend(found.into_iter().map(|seen| seen.graph));
            }
            Some((type_id, keys)) => {
                for key in keys {
                    let seen = Observation::of_listed(&mut servers, *type_id, key).await?;
                    // The other keys are ancestors, which the rule for a subtree does not cover.
                    if seen.view.is_none() && keys.last() == Some(key) {
                        servers.require_visible(Some(*type_id), key).await?;
                    }
                    graphs.push(seen.graph);
                }
            }
        }
        if servers.is_partial() {
            // Reconnect on the next poll, to retry the servers that did not respond.
            servers.close().await;
        } else {
            self.servers = Some(servers);
        }
        Ok(Some(graphs))
    }

    /// Disconnects from the servers.
    pub(crate) async fn close(self) {
        if let Some(servers) = self.servers {
            servers.close().await;
        }
    }
}
