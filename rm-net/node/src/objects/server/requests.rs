//! Serves one accepted connection: admits and authorizes each request, and passes it to the driver.
//!
//! **Bounds.** Every event that a connection sends to the driver uses part of that connection's
//! capacity. Large frames, requests and answers also count against the [server's
//! budget](super::budget).
//!
//! **Order.** The connection keeps reading while transactions are waiting, because the requests
//! that abort or confirm them arrive on the same connection. A transaction that exceeds the
//! capacity is refused. A request that needs memory for its answer waits in a separate task.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rm_core::access::{Action, Identity, Target};
use rm_process::{Unpoisoned as _, escape_text};
use rm_protocol::session::packet::{Body, RefuseCode, Welcome};
use rm_txn::{KEY_BYTES_MAX, Operation, Part, Step};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use super::ObjectServerHandle;
use super::budget::{PoolCharge, ServerBudget, SharedPool, acquire};
use super::driver::{ObjectEvent, ObjectQuery, Submission};
use super::peers::PeerLink;
use super::responder::{ObjectCaller, RepeatableQuery, RequestPurpose, Responder};
use super::rights::{Denial, not_allowed};
use super::submission::invalid;
use super::submitters::{ClientClaim, OwnedTransaction, OwnerEntry, TransactionOwners};
use crate::objects::connection::{self, FrameReader, WelcomedConnection};
use crate::objects::send_queue::{SEND_QUEUE_MAX, send_queue};
use crate::objects::wire::frame::weight::{self, RequestLane, RequestLanes, RequestWeight};
use crate::objects::wire::frame::{ObjectFrame, SMALL_FRAME_BYTES};
use crate::objects::wire::pb::failure::Code;
use crate::objects::wire::pb::request::Question as WireQuery;
use crate::objects::wire::{self, Said, pb};
use crate::peer::connection::PendingConnection;
use crate::server::RefusalLog;
use crate::transport::packets;

const LOG_TARGET: &str = "rm_net::objects::home::requests";

/// How long a large frame may take to arrive once memory is reserved for it.
const LARGE_FRAME_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum length of the reason that an operator gives when manually resolving a transaction.
const REASON_BYTES_MAX: usize = 1_024;

/// The state that all connections of one server share.
#[derive(Debug, Default)]
pub(super) struct ObjectCallers {
    budget: ServerBudget,
    pub(super) owners: TransactionOwners,
    pub(super) rules_changed: watch::Sender<()>,
    pub(super) refusals: RefusalLog,
}

/// The reading side of an accepted connection.
struct RequestReader<'a> {
    server: &'a Arc<ObjectServerHandle>,
    caller: Arc<ObjectCaller>,
    lanes: RequestLanes,
    /// Reserves a client number for this connection's identity. The number is taken from the ID of
    /// the connection's first transaction.
    claim: Option<ClientClaim>,
    peer: PeerLink<'a>,
    /// Set once the caller has introduced itself as an object server.
    is_peer: &'a AtomicBool,
    was_refused_as_peer: bool,
    /// The generation number of the access rules, read just before the current request was checked.
    /// It is used to detect a concurrent rule change.
    generation: u64,
}

impl ObjectServerHandle {
    /// Serves a connection whose `Hello` message was accepted, until the connection ends.
    pub(super) async fn serve_connection(
        self: Arc<Self>,
        pending: PendingConnection,
        welcome: Welcome,
    ) {
        let (stream, identity, input) = (pending.stream, pending.identity, pending.input);
        let _permit = pending.permit;
        let account = self.callers.budget.account(&identity);
        let Some(_place) = account.try_charge(SharedPool::Connections, 1) else {
            let text = format!("{identity} has too many object connections: close some");
            self.audit(&identity, &text);
            let code = RefuseCode::Limit;
            let _ = packets::send(&stream, Body::Refuse { code, text }).await;
            return;
        };
        let welcomed = packets::send(&stream, Body::Welcome(welcome)).await;
        if welcomed.is_err() {
            return;
        }
        self.learn_members();
        let (send_queue, inlet) = send_queue(SEND_QUEUE_MAX);
        send_queue.say(Said::Introduction(self.introduction()));
        let is_peer = AtomicBool::new(false);
        let requests = RequestReader {
            server: &self,
            peer: PeerLink::new(&self, send_queue.clone()),
            caller: Arc::new(ObjectCaller {
                server: Arc::downgrade(&self),
                identity: identity.clone(),
                account,
                send_queue,
                answers: Arc::new(Semaphore::new(weight::CAPACITY as usize)),
            }),
            lanes: RequestLanes::new(),
            claim: None,
            is_peer: &is_peer,
            was_refused_as_peer: false,
            generation: 0,
        };
        let revoked = self.until_revoked(&identity, || {
            // `Relaxed` is enough, because the same task sets the flag.
            match is_peer.load(Ordering::Relaxed) {
                true => self.check(&identity, Action::Member, Target::Node),
                false => self.check_admission(&identity),
            }
        });
        let opened = WelcomedConnection { stream, input };
        let why = connection::converse(opened, inlet, |reader| async {
            tokio::select! {
                biased;
                why = revoked => Err(why),
                ended = requests.run(reader) => ended,
            }
        });
        let why = why.await;
        tracing::debug!(target: LOG_TARGET, %identity, why, "object connection ended");
    }
}

impl RequestReader<'_> {
    async fn run(mut self, mut reader: FrameReader) -> Result<(), String> {
        loop {
            let (frame, _memory) = self.next_frame(&mut reader).await?;
            let identity = &self.caller.identity;
            let checked = reader.check_certificate(&self.server.transport);
            checked.inspect_err(|why| self.server.audit(identity, why))?;
            match frame {
                ObjectFrame::Said(Said::Request(request)) => self.on_request(request).await,
                ObjectFrame::Said(Said::Introduction(introduction)) => {
                    self.on_introduction(&introduction).await?;
                }
                ObjectFrame::Said(Said::Message(message)) if self.peer.is_introduced() => {
                    let checked = self.server.check(identity, Action::Member, Target::Node);
                    checked.map_err(|why| why.to_string())?;
                    self.peer.on_message(message).await?;
                }
                ObjectFrame::Oversized { number, why } => {
                    self.refuse(number, (Code::Invalid, why)).await;
                }
                // A refused server may have sent messages before it received the refusal.
                ObjectFrame::Said(Said::Message(_) | Said::Response(_)) | ObjectFrame::Empty => {}
            }
        }
    }

    /// Reads the next frame. For a large frame from a client, first waits to reserve memory, and
    /// returns the reservation with the frame. Frames from other servers skip this wait, so that
    /// clients cannot delay a commit.
    async fn next_frame(
        &self,
        reader: &mut FrameReader,
    ) -> Result<(ObjectFrame, Option<PoolCharge>), String> {
        loop {
            if let Some(frame) = reader.try_next()? {
                return Ok((frame, None));
            }
            match reader.announced() {
                Some(bytes) if bytes > SMALL_FRAME_BYTES && !self.peer.is_introduced() => {
                    let units = weight::units(bytes);
                    let memory = self.caller.account.charge(SharedPool::Frames, units).await;
                    let frame = timeout_at(Instant::now() + LARGE_FRAME_TIMEOUT, reader.next());
                    let late = |_| format!("a frame took longer than {LARGE_FRAME_TIMEOUT:?}");
                    return Ok((frame.await.map_err(late)??, Some(memory)));
                }
                _ => reader.fill().await?,
            }
        }
    }

    async fn on_introduction(&mut self, introduction: &pb::Introduction) -> Result<(), String> {
        if introduction.home.is_empty() || self.was_refused_as_peer {
            return Ok(());
        }
        let (server, identity) = (self.server, &self.caller.identity);
        let Err(why) = server.check(identity, Action::Member, Target::Node) else {
            // `Relaxed` is enough, because the same task reads the flag.
            self.is_peer.store(true, Ordering::Relaxed);
            return self.peer.on_introduction(introduction).await.map(drop);
        };
        let node = escape_text(wire::cut(&introduction.node, KEY_BYTES_MAX));
        let text = format!(
            "'{}' does not accept '{node}' as an object server: {why}",
            server.node
        );
        server.audit(identity, &text);
        self.was_refused_as_peer = true;
        self.refuse(0, (Code::NotAllowed, text)).await;
        Ok(())
    }

    /// Refuses a request for which no capacity was reserved. The response uses the capacity that is
    /// set aside for control requests.
    async fn refuse(&self, number: u64, (code, text): Denial) {
        let slot = acquire(self.lanes.of(RequestLane::Control), 1).await;
        Responder::new(&self.caller, number, slot).fail(code, text);
    }

    async fn on_request(&mut self, pb::Request { number, question }: pb::Request) {
        let Some(query) = question else {
            let text = "this version of rmd does not support the request".into();
            return self.refuse(number, (Code::Invalid, text)).await;
        };
        let weight = RequestWeight::of(&query);
        let lane = self.lanes.of(weight.lane);
        let slot = match weight.lane {
            RequestLane::Transactions => lane.try_acquire_many_owned(weight.request).ok(),
            RequestLane::Queries | RequestLane::Control => {
                Some(acquire(lane, weight.request).await)
            }
        };
        let Some(slot) = slot else {
            let text = "this connection has too many pending transactions: wait for some of them";
            return self.refuse(number, (Code::TooMany, text.into())).await;
        };
        let mut reply = Responder::new(&self.caller, number, slot);
        match self.admit(query, weight, &mut reply) {
            Ok(query) => self.submit(query, weight.answer, reply),
            Err((code, text)) => reply.fail(code, text),
        }
    }

    /// Validates and authorizes a request, and charges its memory to the server's budget.
    fn admit(
        &mut self,
        query: WireQuery,
        weight: RequestWeight,
        reply: &mut Responder,
    ) -> Result<ObjectQuery, Denial> {
        self.generation = self.server.rules.generation();
        let (query, purpose) = self.authorize(query)?;
        if weight.lane != RequestLane::Control {
            let account = &self.caller.account;
            let charge = account.try_charge(SharedPool::Requests, weight.request);
            let charge = charge.ok_or_else(|| too_busy(self.server))?;
            match &purpose {
                RequestPurpose::Run(entry) => add_charge(&entry.transaction, charge),
                _ => reply.reserved.push(Box::new(charge)),
            }
        }
        reply.purpose = purpose;
        Ok(query)
    }

    fn authorize(&mut self, question: WireQuery) -> Result<(ObjectQuery, RequestPurpose), Denial> {
        let (server, who) = (self.server, &self.caller.identity);
        let on_node = |action| server.check(who, action, Target::Node).map_err(not_allowed);
        let as_operator =
            || on_node(Action::Operate).inspect_err(|(_, why)| server.audit(who, why));
        let query = |query: RepeatableQuery| (query.to_query(), RequestPurpose::Query(query));
        Ok(match question {
            WireQuery::Run(run) => {
                let run = server.run_in(who, run)?;
                let entry = self.register(&run)?;
                (ObjectQuery::Run(run), RequestPurpose::Run(entry))
            }
            WireQuery::Withdraw(id) => {
                let id = wire::id_in(&id);
                server.check_owner(who, id, Action::Operate)?;
                (ObjectQuery::Withdraw(id), RequestPurpose::Withdraw(id))
            }
            // No check is needed here. The driver verifies the secret ticket in the confirmation,
            // and only the transaction's owner has received that ticket.
            WireQuery::Confirm(confirmation) => {
                let id = wire::some_id(confirmation.id).map_err(invalid)?;
                let query = ObjectQuery::Confirm(confirmation);
                (query, RequestPurpose::Confirm(id))
            }
            WireQuery::Outcome(id) => {
                let id = wire::id_in(&id);
                server.check_owner(who, id, Action::Inspect)?;
                (ObjectQuery::Outcome(id), RequestPurpose::Other)
            }
            WireQuery::Read(read) => query(RepeatableQuery::Read(keys_in(server, who, &read)?)),
            WireQuery::Find(find) => {
                on_node(Action::Inspect)?;
                query(RepeatableQuery::Find(find))
            }
            WireQuery::Pending(_) => {
                on_node(Action::Inspect)?;
                query(RepeatableQuery::Pending)
            }
            WireQuery::Marks(find) => {
                on_node(Action::Inspect)?;
                (ObjectQuery::Marks(find, who.clone()), RequestPurpose::Other)
            }
            WireQuery::Maintenance(request) => {
                as_operator().and_then(|()| on_node(Action::Inspect))?;
                let question = ObjectQuery::Maintenance(request, who.clone());
                (question, RequestPurpose::Other)
            }
            WireQuery::Settle(mut settlement) => {
                as_operator()?;
                settlement.reason = wire::cut(&settlement.reason, REASON_BYTES_MAX).into();
                (ObjectQuery::Settle(settlement), RequestPurpose::Other)
            }
        })
    }

    /// Records the caller as the owner of a transaction.
    fn register(&mut self, run: &Submission) -> Result<OwnerEntry, Denial> {
        let (server, who) = (self.server, &self.caller.identity);
        if let Some(node) = run.parts.keys().find(|node| node.len() > KEY_BYTES_MAX) {
            let text = format!("a server name has {} bytes: check the name", node.len());
            return Err((Code::Invalid, text));
        }
        // Access rules are checked for each step, so a transaction part that has no steps needs a
        // separate check.
        let may_use_objects = || server.check_any_object(who).map_err(not_allowed);
        if run.parts.values().any(|part| part.steps.is_empty()) {
            may_use_objects()?;
        }
        let transaction = OwnedTransaction {
            id: run.id,
            owner: who.clone(),
            parts: run.parts.clone(),
            until: run.until,
            charges: Mutex::default(),
        };
        let owners = &server.callers.owners;
        let entry = owners.add(transaction, server.has_rules_for(who));
        let entry = entry.ok_or_else(|| {
            let text = format!("transaction {} belongs to another caller", run.id);
            (Code::NotAllowed, text)
        })?;
        // If the access rules changed after the first check, the scan that enforces the new rules
        // may have missed this transaction, so check it again.
        if server.rules.generation() != self.generation {
            let checked = server.check_pending(&entry.transaction);
            checked.map_err(|why| (Code::NotAllowed, why))?;
        }
        if self.claim.is_none() && may_use_objects().is_ok() {
            self.claim = owners.claim(run.id.client, who);
        }
        Ok(entry)
    }

    /// Passes a request to the driver once `units` of memory have been reserved for the answer.
    fn submit(&self, query: ObjectQuery, units: u32, mut reply: Responder) {
        if units == 0 {
            return self.server.send_event(ObjectEvent::Asked(query, reply));
        }
        let (server, caller) = (Arc::clone(self.server), Arc::clone(&self.caller));
        // A transaction cannot be evaluated twice, so reserve memory for its largest possible
        // answer in advance.
        if let RequestPurpose::Run(entry) = &reply.purpose {
            let transaction = Arc::clone(&entry.transaction);
            self.server.executor.spawn(async move {
                let charge = caller.account.charge(SharedPool::ReadSteps, units);
                if let Ok(charge) = timeout_at(transaction.until, charge).await {
                    add_charge(&transaction, charge);
                    server.send_event(ObjectEvent::Asked(query, reply));
                } else {
                    let (code, text) = too_busy(&server);
                    reply.fail(code, text);
                }
            });
        } else if let Ok(permit) = Arc::clone(&caller.answers).try_acquire_many_owned(units) {
            reply.reserved.push(Box::new(permit));
            server.send_event(ObjectEvent::Asked(query, reply));
        } else {
            self.server.executor.spawn(async move {
                let permit = acquire(Arc::clone(&caller.answers), units).await;
                reply.reserved.push(Box::new(permit));
                if !caller.send_queue.is_closed() {
                    server.send_event(ObjectEvent::Asked(query, reply));
                }
            });
        }
    }
}

/// Validates the keys in a read request, and checks that `who` may read them.
fn keys_in(
    server: &ObjectServerHandle,
    who: &Identity,
    read: &pb::Keys,
) -> Result<Vec<rm_txn::Key>, Denial> {
    let step = |key: &[u8]| {
        let (key, operation) = (wire::key_in(key).map_err(invalid)?, Operation::Read);
        Ok(Step { key, operation })
    };
    let steps = read.keys.iter().map(|key| step(key));
    let part = Part {
        steps: steps.collect::<Result<_, Denial>>()?,
        label: Arc::default(),
    };
    if part.steps.is_empty() {
        server.check_any_object(who).map_err(not_allowed)?;
    }
    let checked = server.check_part(who, &server.node, &part);
    checked.map_err(|why| (Code::NotAllowed, why))?;
    Ok(part.steps.into_iter().map(|step| step.key).collect())
}

fn add_charge(transaction: &OwnedTransaction, charge: PoolCharge) {
    let charges = transaction.charges.lock();
    charges.unpoisoned().push(charge);
}

fn too_busy(server: &ObjectServerHandle) -> Denial {
    let node = &server.node;
    let text = format!("'{node}' has no memory for more pending requests: try again later");
    (Code::TooMany, text)
}
