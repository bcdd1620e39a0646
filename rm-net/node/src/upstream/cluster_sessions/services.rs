//! Detection of a second lock service behind a borrower's endpoints.
//!
//! Each view names the [origin](rm_core::view::Origin) of its service. A view with another origin
//! means one of two things, which a survey of the endpoints tells apart:
//!
//! * The service was replaced, for example because its data directory was lost. The borrower
//!   follows the new service. Unless that service has waited for the old leases, the borrower
//!   first gives up its loans.
//! * Two services are running, and both would grant the same lock. The borrower gives up its loans
//!   and stays disconnected until only one service responds.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::BytesMut;
use rm_core::session::packet::{Body, Hello, Packet, WIRE_VERSION};
use rm_core::view::View;
use rm_process::Unpoisoned as _;
use rm_wire::frame::PacketCodec;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::codec::{Decoder as _, Encoder as _};

use super::{ASK_AFTER_MAX, ClusterSessions, LOG_TARGET};
use crate::context::NodeContext;
use crate::error::ConnectError;
use crate::transport::Transport;

/// How long to wait for endpoints to report which service they belong to.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(250);

/// Number of connections per address in a survey that has cause to suspect a second service. A
/// proxy may choose a different server for each connection.
const SURVEY_CONNECTIONS: usize = 8;

const REPLACED: &str = "the endpoint leads to another lock service than before: its server has \
    lost its data, or two servers are behind one name or proxy";

/// What a borrower knows about other lock services.
#[derive(Debug, Default)]
pub(super) struct OtherServices {
    /// The last view that arrived from another service.
    met: watch::Sender<Option<Arc<View>>>,
    /// Set while two services respond.
    conflict: Mutex<Option<ConnectError>>,
}

/// Returns `true` if both views name their service, and the services differ.
fn has_other_origin(one: &View, other: &View) -> bool {
    (one.origin().zip(other.origin())).is_some_and(|(one, other)| one.run != other.run)
}

impl ClusterSessions {
    /// Records a received view. A view of another service is adopted only after a survey.
    pub(crate) fn on_view(&self, view: Arc<View>) {
        if !self.endpoints.is_empty() && self.is_foreign(&view) {
            self.others.met.send_replace(Some(view));
        } else {
            self.accept_view(view);
        }
    }

    fn is_foreign(&self, view: &View) -> bool {
        let newest = self.newest.borrow();
        (newest.as_ref()).is_some_and(|known| has_other_origin(known, view))
    }

    /// Returns the error that keeps this borrower from connecting, while two services respond.
    pub(crate) fn conflict(&self) -> Option<ConnectError> {
        self.others.conflict.lock().unpoisoned().clone()
    }

    /// Handles the views of other services. Never returns.
    pub(super) async fn watch_services(self: &Arc<Self>) {
        let mut met = self.others.met.subscribe();
        met.mark_changed();
        // A client's builder makes the first check.
        if self.below.is_some() && self.check_services(1).await.is_err() {
            self.wait_out_conflict().await;
        }
        let mut reported: Option<Arc<View>> = None;
        while met.changed().await.is_ok() {
            let view = met.borrow_and_update().clone();
            let Some(view) = view.filter(|view| self.is_foreign(view)) else {
                continue;
            };
            if self.wait_out_conflict().await {
                // The view may belong to the service that has stopped.
                met.mark_unchanged();
                continue;
            }
            let last = reported.replace(Arc::clone(&view));
            if last.is_none_or(|last| has_other_origin(&last, &view)) {
                self.on_replaced(&view);
            }
            self.accept_view(view);
        }
    }

    fn on_replaced(&self, view: &View) {
        let endpoints = self.endpoints.join(",");
        if view.origin().is_some_and(|it| it.former_lease.is_zero()) {
            tracing::error!(target: LOG_TARGET, endpoints, "{REPLACED}");
            self.give_up_loans(REPLACED);
        } else {
            tracing::warn!(target: LOG_TARGET, endpoints, "{REPLACED}");
        }
    }

    /// Keeps the borrower disconnected while two services respond. Returns `false` if only one did.
    async fn wait_out_conflict(self: &Arc<Self>) -> bool {
        let Err(error) = self.check_services(SURVEY_CONNECTIONS).await else {
            return false;
        };
        tracing::error!(target: LOG_TARGET, %error, "disconnecting until only one lock service responds");
        *self.others.conflict.lock().unpoisoned() = Some(error.clone());
        self.give_up_loans(&error.to_string());
        loop {
            let peers = self.context.peers.all();
            (peers.iter().filter(|peer| !peer.is_creditor())).for_each(|peer| peer.hang_up());
            tokio::time::sleep(ASK_AFTER_MAX).await;
            if self.check_services(SURVEY_CONNECTIONS).await.is_ok() {
                break;
            }
        }
        tracing::info!(target: LOG_TARGET, "only one lock service responds: reconnecting");
        *self.others.conflict.lock().unpoisoned() = None;
        true
    }

    fn give_up_loans(&self, reason: &str) {
        if let Some(domain) = self.context.domain() {
            domain.give_up_loans(&reason.into());
        }
    }

    /// Checks that all servers that respond promptly belong to the same lock service. Makes
    /// `connections` connections to each address of each endpoint.
    pub(crate) async fn check_services(
        self: &Arc<Self>,
        connections: usize,
    ) -> Result<(), ConnectError> {
        let compared = tokio::time::timeout(SURVEY_TIMEOUT, self.survey(connections)).await;
        compared.unwrap_or(Ok(()))
    }

    async fn survey(self: &Arc<Self>, connections: usize) -> Result<(), ConnectError> {
        let mut routes = Vec::new();
        for endpoint in &self.endpoints {
            let found = self.transport.routes_to(endpoint).await;
            routes.extend(found.into_iter().map(|route| (endpoint.clone(), route)));
        }
        if routes.len() * connections < 2 {
            return Ok(());
        }
        let mut queries = JoinSet::new();
        for route in &routes {
            for (endpoint, (name, transport)) in vec![route.clone(); connections] {
                let context = Arc::clone(&self.context);
                queries.spawn(async move {
                    let view = ask_for_view(&context, &transport, &endpoint).await;
                    Some((name, view.ok()??))
                });
            }
        }
        let mut first: Option<(String, Arc<View>)> = None;
        while let Some(answer) = queries.join_next().await {
            let Ok(Some((route, view))) = answer else {
                continue;
            };
            let (other_route, other) = first.get_or_insert((route.clone(), Arc::clone(&view)));
            if view.is_of_other_service(other) {
                return Err(two_services((route, &view), (other_route.clone(), other)));
            }
        }
        Ok(())
    }
}

/// Returns the error for two routes to different services. Adds the servers' names if a proxy hides
/// both behind one address.
fn two_services(one: (String, &View), other: (String, &View)) -> ConnectError {
    let is_ambiguous = one.0 == other.0;
    let [endpoint, other] = [one, other].map(|(route, view)| match view.members().first() {
        Some(member) if is_ambiguous => {
            format!(
                "{route} (server {:?})",
                String::from_utf8_lossy(&member.name)
            )
        }
        _ => route,
    });
    ConnectError::SeveralClusters { endpoint, other }
}

/// Asks an endpoint for its newest view. Returns `None` if it has none.
pub(super) async fn ask_for_view(
    context: &NodeContext,
    transport: &Transport,
    endpoint: &str,
) -> std::io::Result<Option<Arc<View>>> {
    let dialed = transport.dial(endpoint).await;
    let stream = dialed.map_err(std::io::Error::other)?;
    // Record the connection, because the endpoint may be this node itself.
    let _call = context.self_connections.note(&stream);
    let hello = Hello {
        version: WIRE_VERSION,
        name: context.name.clone().into_bytes(),
        boot: context.incarnation.boot,
        ticket: context.ticket,
        session: 0,
        reg: 0,
        next_expected: 1,
        capitals: Vec::new(),
        options: Default::default(),
    };
    let packet = Packet {
        epoch: 0,
        stamp: context.node_state.highest_stamp(),
        wall_nanos: 0,
        body: Body::Hello(hello),
    };
    let (mut codec, mut bytes) = (PacketCodec::new(), BytesMut::new());
    let wrong = std::io::Error::other;
    codec.encode(&packet, &mut bytes).map_err(wrong)?;
    stream.write_all(&bytes).await?;
    bytes.clear();
    codec.on_session();
    loop {
        if let Some(packet) = codec.decode(&mut bytes).map_err(wrong)? {
            return Ok(match packet.body {
                Body::View(view) => Some(view),
                _ => None,
            });
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Ok(None);
        }
    }
}
