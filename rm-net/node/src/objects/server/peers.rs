//! Connections between object servers, including their authorization and flow control.
//!
//! The other server needs the `member` right for as long as the connection lasts, regardless of
//! which side dialed. It introduces itself once, and all of its messages must carry the identity
//! from that introduction.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use prost::Message as _;
use rm_core::access::{Action, Forbidden, Identity, Target};
use rm_txn::{Input, ServerId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ObjectServerHandle;
use super::budget::acquire;
use super::driver::ObjectEvent;
use crate::objects::connection::{self, FrameReader};
use crate::objects::send_queue::{Inlet, SendQueue};
use crate::objects::wire::frame::{self, ObjectFrame, weight};
use crate::objects::wire::{self, Said, pb};

const LOG_TARGET: &str = "rm_net::objects::home::peers";

/// Timeout for connecting to another object server.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum length of a server's name or address.
const TEXT_BYTES_MAX: usize = 1_024;
/// Permits for the driver's queue are released in batches of at least this many units. This avoids
/// sending the driver one release event per message.
const RELEASE_UNITS: u32 = 1_024;

/// The receiving side of a connection to another object server.
pub(super) struct PeerLink<'a> {
    server: &'a Arc<ObjectServerHandle>,
    send_queue: SendQueue,
    introduced: Option<ServerId>,
    /// Limits how much of the driver's event queue this connection may occupy.
    queue: Arc<Semaphore>,
    /// Permits for queued events that are not yet covered by an `ObjectEvent::Release`.
    unreleased: Option<OwnedSemaphorePermit>,
}

impl<'a> PeerLink<'a> {
    pub(super) fn new(server: &'a Arc<ObjectServerHandle>, send_queue: SendQueue) -> Self {
        let capacity = weight::CAPACITY + RELEASE_UNITS;
        Self {
            server,
            send_queue,
            introduced: None,
            queue: Arc::new(Semaphore::new(capacity as usize)),
            unreleased: None,
        }
    }

    pub(super) const fn is_introduced(&self) -> bool {
        self.introduced.is_some()
    }

    pub(super) async fn on_introduction(
        &mut self,
        introduction: &pb::Introduction,
    ) -> Result<ServerId, String> {
        let id = wire::server_id_in(&introduction.home).map_err(|error| error.to_string())?;
        if self.introduced.is_some_and(|introduced| introduced != id) {
            return Err("the server introduced itself with a second identity".into());
        }
        if introduction.node.len().max(introduction.address.len()) > TEXT_BYTES_MAX {
            return Err("the server's name or address is too long".into());
        }
        let units = weight::units(introduction.encoded_len());
        let permit = acquire(Arc::clone(&self.queue), units).await;
        self.server
            .on_introduction(introduction, &self.send_queue)?;
        self.introduced = Some(id);
        self.release_later(permit);
        Ok(id)
    }

    pub(super) async fn on_message(&mut self, message: pb::Message) -> Result<(), String> {
        let server = self.server;
        let from = wire::server_id_in(&message.from).map_err(|error| error.to_string())?;
        if self.introduced != Some(from) {
            return Err("the server sent a message in the name of another server".into());
        }
        let permit = acquire(Arc::clone(&self.queue), weight::of_message(&message)).await;
        let refusal = wire::refusal_of(&message);
        match wire::message_in(message) {
            Ok(Some((to, message))) if to == server.id => {
                server.send_event(ObjectEvent::Input(Input::Message { from, message }));
            }
            // Ignore the message. It comes from a later release, or is meant for a server that
            // previously had this address.
            Ok(_) => {}
            // A later release may request an operation that this server does not know. Refuse only
            // that transaction.
            Err(error) => {
                let said = refusal(server.id, from, &error);
                server.send_to_peer(from, said.ok_or_else(|| error.to_string())?);
            }
        }
        self.release_later(permit);
        Ok(())
    }

    /// Arranges for `permit` to be released after the driver has handled the events that are
    /// already queued.
    fn release_later(&mut self, mut permit: OwnedSemaphorePermit) {
        if let Some(earlier) = self.unreleased.take() {
            permit.merge(earlier);
        }
        if permit.num_permits() >= RELEASE_UNITS as usize {
            self.server.send_event(ObjectEvent::Release(permit));
        } else {
            self.unreleased = Some(permit);
        }
    }
}

impl ObjectServerHandle {
    /// Runs `check` now and whenever the access rules change. Completes when the check fails, and
    /// returns the reason.
    pub(super) async fn until_revoked(
        &self,
        who: &Identity,
        check: impl Fn() -> Result<(), Forbidden>,
    ) -> String {
        let mut changes = self.callers.rules_changed.subscribe();
        loop {
            if let Err(why) = check() {
                let why = format!("the rules have changed: {why}");
                self.audit(who, &why);
                return why;
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Checks that the server at the other end of an outgoing connection has the `member` right. If
    /// the rules admit anonymous members, that server needs no rule of its own, since it could have
    /// connected without a certificate.
    fn check_dialed(&self, who: &Identity) -> Result<(), Forbidden> {
        let check = |who| self.check(who, Action::Member, Target::Node);
        match check(who) {
            Err(why) if why.deny.is_none() && check(&Identity::anonymous()).is_ok() => Ok(()),
            checked => checked,
        }
    }

    /// Dials an object server and exchanges messages until the connection ends. `is_expected` is
    /// called with the server's identity, and the connection is closed if it returns `false`.
    pub(super) async fn call(
        self: &Arc<Self>,
        address: &str,
        (send_queue, inlet): (SendQueue, Inlet),
        is_expected: impl FnOnce(ServerId) -> bool,
    ) {
        let dialing = connection::dial(&self.transport, address);
        let opened = match tokio::time::timeout(DIAL_TIMEOUT, dialing).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => {
                return tracing::debug!(target: LOG_TARGET, address, %error, "cannot reach an object server");
            }
            Err(_) => {
                return tracing::debug!(target: LOG_TARGET, address, "an object server is not responding");
            }
        };
        let who = opened.stream.server_identity();
        if let Err(why) = self.check_dialed(&who) {
            let node = &self.node;
            let text = format!("'{node}' does not accept {address} as an object server: {why}");
            self.audit(&who, &text);
            let names = self.addresses.all().into_iter();
            for (node, _) in names.filter(|(_, known)| known == address) {
                self.addresses.note_refusal(node, text.clone());
            }
            return;
        }
        // The introduction must precede the messages that are already queued.
        let mut bytes = BytesMut::new();
        frame::append(Said::Introduction(self.introduction()), &mut bytes);
        if opened.stream.write_all(&bytes).await.is_err() {
            return;
        }
        let why = connection::converse(opened, inlet, |reader| async {
            let link = PeerLink::new(self, send_queue);
            tokio::select! {
                biased;
                () = self.ended.cancelled() => Err("this object server has stopped".into()),
                why = self.until_revoked(&who, || self.check_dialed(&who)) => Err(why),
                ended = self.read_dialed(reader, link, &who, is_expected) => ended,
            }
        });
        let why = why.await;
        tracing::debug!(target: LOG_TARGET, address, why, "connection to an object server ended");
    }

    async fn read_dialed(
        &self,
        mut reader: FrameReader,
        mut link: PeerLink<'_>,
        who: &Identity,
        is_expected: impl FnOnce(ServerId) -> bool,
    ) -> Result<(), String> {
        let (mut is_expected, mut node) = (Some(is_expected), String::new());
        loop {
            let frame = reader.next().await?;
            let checked = reader.check_certificate(&self.transport);
            checked.inspect_err(|why| self.audit(who, why))?;
            self.check_dialed(who).map_err(|why| why.to_string())?;
            match frame {
                ObjectFrame::Said(Said::Introduction(introduction)) => {
                    let id = link.on_introduction(&introduction).await?;
                    node = introduction.node;
                    if is_expected.take().is_some_and(|expects| !expects(id)) {
                        return Err("a different object server now has this address".into());
                    }
                }
                ObjectFrame::Said(Said::Message(message)) => link.on_message(message).await?,
                ObjectFrame::Said(Said::Response(pb::Response {
                    answer: Some(pb::response::Answer::Failure(refusal)),
                    ..
                })) => {
                    let why = wire::cut(&refusal.text, TEXT_BYTES_MAX);
                    tracing::warn!(target: LOG_TARGET, why, "another object server refuses this server");
                    self.addresses.note_refusal(node, why.into());
                    return Err("the peer refuses this object server".into());
                }
                _ => {}
            }
        }
    }
}
