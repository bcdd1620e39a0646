//! A client's connections to object servers.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rm_process::{ProcessBound, Unpoisoned as _};
use rm_txn::{ServerId, TransactionId};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, timeout};

use super::connection::{self, FrameReader};
use super::error::CommitError;
use super::send_queue::{SEND_QUEUE_MAX, SendQueue, send_queue};
use super::wire::frame::weight::{RequestLane, RequestLanes, RequestWeight};
use super::wire::frame::{self, ObjectFrame};
use super::wire::pb::request::Question;
use super::wire::pb::response::Answer;
use super::wire::{self, FRAME_BYTES_MAX, Said, pb};
use crate::sys::clock::stamp_now;
use crate::sys::executor::Executor;
use crate::sys::process_identity::fresh_ticket;
use crate::transport::Transport;
use crate::transport::discovery::Endpoints;

const LOG_TARGET: &str = "rm_net::objects::client";

/// How long to wait for a server's `Welcome` message before trying another server.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for an object server's `Introduction` message after its `Welcome` message.
const INTRODUCTION: Duration = Duration::from_secs(2);

/// The object servers that a client knows, and its connections to them.
#[derive(Debug)]
pub(crate) struct ObjectClient {
    transport: Transport,
    endpoints: Endpoints,
    pub(super) executor: Executor,
    /// The random number that identifies this client in each of its transaction IDs.
    number: u64,
    /// The timestamp of the most recent transaction ID.
    stamp: AtomicU64,
    known: ProcessBound<Mutex<KnownServers>>,
}

#[derive(Debug, Default)]
struct KnownServers {
    links: HashMap<String, Arc<ObjectServerLink>>,
    addresses: BTreeMap<String, String>,
    /// One mutex per server name. A task must hold the mutex to connect to that server.
    turns: HashMap<String, Arc<tokio::sync::Mutex<()>>>,
}

/// A connection to one object server.
#[derive(Debug)]
pub(super) struct ObjectServerLink {
    pub(super) node: String,
    /// The identity of the server's database.
    pub(super) server: ServerId,
    send_queue: SendQueue,
    next: AtomicU64,
    waiting: Arc<OpenRequests>,
}

/// The unanswered requests of one connection.
#[derive(Debug)]
struct OpenRequests {
    /// Flow-control semaphores, which track how many more requests the server allows on this
    /// connection.
    lanes: RequestLanes,
    /// The open requests by number, or `None` once the connection has ended.
    askers: Mutex<Option<HashMap<u64, OpenRequest>>>,
}

#[derive(Debug)]
struct OpenRequest {
    answer: oneshot::Sender<Answer>,
    /// The request's flow-control permit. It is held until the answer arrives, even if the caller
    /// has stopped waiting.
    _slot: Option<OwnedSemaphorePermit>,
}

/// An unsent request for which capacity has been reserved on the connection.
#[derive(Debug)]
pub(super) struct ReservedRequest {
    question: Question,
    slot: Option<OwnedSemaphorePermit>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

impl ObjectServerLink {
    /// Sends a request as soon as the connection has capacity for it, and returns the answer.
    /// Returns `None` if the connection ends first; the server may then have received the request.
    pub(super) async fn ask(&self, query: Question) -> Option<Answer> {
        self.send(self.reserve(query).await?).await
    }

    /// Waits in FIFO order until the connection has capacity for a request. The wait counts against
    /// the transaction's timeout. Returns `None` if the connection ends. Cancel safe.
    pub(super) async fn reserve(&self, mut question: Question) -> Option<ReservedRequest> {
        let weight = RequestWeight::of(&question);
        if weight.lane == RequestLane::Control {
            // Control requests (aborting a transaction or confirming its locks) need no permit.
            // Each belongs to a transaction, so the limit on transactions also bounds their number.
            let slot = None;
            return Some(ReservedRequest { question, slot });
        }
        let (lane, began) = (self.waiting.lanes.of(weight.lane), Instant::now());
        let slot = Some(lane.acquire_many_owned(weight.request).await.ok()?);
        if let Question::Run(run) = &mut question {
            let waited = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
            run.within_nanos = run.within_nanos.saturating_sub(waited).max(1);
        }
        Some(ReservedRequest { question, slot })
    }

    /// Sends a request and returns the answer, like [`ask`](Self::ask).
    pub(super) async fn send(&self, request: ReservedRequest) -> Option<Answer> {
        let bytes = request.question.encoded_len();
        if !frame::fits(bytes) {
            // Fail locally, because an oversized frame would make the server close the connection,
            // and all other requests would lose their answers.
            let text =
                format!("the request has {bytes} bytes: at most {FRAME_BYTES_MAX} are allowed");
            return Some(wire::failed(pb::failure::Code::Invalid, text));
        }
        self.enqueue(request)?.await.ok()
    }

    fn enqueue(&self, request: ReservedRequest) -> Option<oneshot::Receiver<Answer>> {
        // `Relaxed` is enough, because the number only has to be unique.
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        let open = OpenRequest {
            answer,
            _slot: request.slot,
        };
        lock(&self.waiting.askers).as_mut()?.insert(number, open);
        let question = Some(request.question);
        let request = Said::Request(pb::Request { number, question });
        // Flow control admits far fewer requests than the send queue can hold, so this fails only
        // if the connection has ended.
        if !self.send_queue.say(request) {
            lock(&self.waiting.askers).as_mut()?.remove(&number);
            return None;
        }
        Some(answered)
    }

    /// Asks the server to abort a transaction, without waiting for the answer.
    pub(super) fn withdraw(&self, id: TransactionId) {
        let (question, slot) = (Question::Withdraw(wire::id_out(id)), None);
        drop(self.enqueue(ReservedRequest { question, slot }));
    }

    fn is_open(&self) -> bool {
        !self.send_queue.is_closed()
    }
}

impl OpenRequests {
    /// Reads frames until the connection ends. Sends the server's introduction to `introduced`, and
    /// passes each answer to the caller that is waiting for it.
    async fn deliver(
        &self,
        mut reader: FrameReader,
        introduced: oneshot::Sender<pb::Introduction>,
    ) -> Result<(), String> {
        let mut introduced = Some(introduced);
        loop {
            match reader.next().await? {
                ObjectFrame::Said(Said::Introduction(introduction)) => {
                    if let Some(introduced) = introduced.take() {
                        let _ = introduced.send(introduction);
                    }
                }
                ObjectFrame::Said(Said::Response(pb::Response { number, answer })) => {
                    let open = lock(&self.askers)
                        .as_mut()
                        .and_then(|all| all.remove(&number));
                    if let (Some(open), Some(answer)) = (open, answer) {
                        let _ = open.answer.send(answer);
                    }
                }
                _ => {}
            }
        }
    }

    /// Wakes all callers that wait for capacity or for an answer.
    fn close(&self) {
        self.lanes.close();
        lock(&self.askers).take();
    }
}

impl ObjectClient {
    pub(crate) fn new(transport: Transport, endpoints: Endpoints, executor: Executor) -> Arc<Self> {
        Arc::new(Self {
            transport,
            endpoints,
            executor,
            number: fresh_ticket().boot().0,
            stamp: AtomicU64::new(0),
            known: ProcessBound::new(Mutex::default()),
        })
    }

    /// Returns a new transaction ID.
    pub(super) fn fresh_id(&self) -> TransactionId {
        let now = stamp_now().as_nanos();
        let later = |last: u64| Some(now.max(last + 1));
        // `Relaxed` is enough, because the timestamp only has to be unique.
        let last = (self.stamp).fetch_update(Ordering::Relaxed, Ordering::Relaxed, later);
        let stamp = last.map_or(now, |last| now.max(last + 1));
        TransactionId {
            stamp,
            client: self.number,
        }
    }

    /// Handles the case in which a server mistook a new transaction for an old one because this
    /// client's clock is behind. Ensures that later transaction IDs have timestamps after `stamp`,
    /// and returns the error to report.
    pub(super) fn behind(&self, node: &str, stamp: u64) -> CommitError {
        // `Relaxed` is enough, because the timestamp only has to be unique.
        self.stamp.fetch_max(stamp, Ordering::Relaxed);
        let text = format!(
            "nothing was done: the clock of this client is behind that of '{node}'; try \
             again, and synchronize the clock with NTP"
        );
        CommitError::Unavailable { text }
    }

    /// Returns the connection to the object server `node`, connecting if necessary. Concurrent
    /// callers share one new connection.
    pub(super) async fn link(
        self: &Arc<Self>,
        node: &str,
    ) -> Result<Arc<ObjectServerLink>, CommitError> {
        let open = || {
            let known = lock(&self.known);
            let link = known.links.get(node);
            link.filter(|link| link.is_open()).cloned()
        };
        if let Some(link) = open() {
            return Ok(link);
        }
        let turn = Arc::clone(lock(&self.known).turns.entry(node.into()).or_default());
        let _turn = turn.lock().await;
        if let Some(link) = open() {
            return Ok(link);
        }
        let mut last = None;
        let known = lock(&self.known).addresses.get(node).cloned();
        if let Some(address) = known {
            match self.call(&address).await {
                Ok(link) if link.node == node => return Ok(link),
                Ok(_) => {}
                Err(error) => last = Some(error),
            }
        }
        for endpoint in self.endpoints.current().iter() {
            let link = match self.call(endpoint).await {
                Ok(link) => link,
                Err(error) => {
                    last = Some(error);
                    continue;
                }
            };
            if link.node == node {
                return Ok(link);
            }
            let address = lock(&self.known).addresses.get(node).cloned();
            let Some(address) = address else {
                let known = self.nodes().join(", ");
                last = Some(format!(
                    "it is not known to '{}': add it with --object-servers {node}=HOST:PORT \
                     (known: {known})",
                    link.node
                ));
                continue;
            };
            match self.call(&address).await {
                Ok(link) if link.node == node => return Ok(link),
                Ok(link) => {
                    last = Some(format!("the server at {address} is named '{}'", link.node))
                }
                Err(error) => last = Some(error),
            }
        }
        let why = last.unwrap_or_else(|| "the client has no endpoint".into());
        let text = format!("the object server '{node}' cannot be reached: {why}");
        Err(CommitError::Unavailable { text })
    }

    /// Returns `true` if at least one object server has responded and no responding server knows
    /// `node`.
    pub(super) fn is_unknown_server(&self, node: &str) -> bool {
        let known = lock(&self.known);
        !known.addresses.is_empty() && !known.addresses.contains_key(node)
    }

    /// Returns `true` if this client has ever had a connection to `node`.
    pub(super) fn has_connected(&self, node: &str) -> bool {
        lock(&self.known).links.contains_key(node)
    }

    /// Returns the names of the known object servers.
    pub(super) fn nodes(&self) -> Vec<String> {
        lock(&self.known).addresses.keys().cloned().collect()
    }

    /// Connects to the first endpoint that responds.
    pub(super) async fn any_link(self: &Arc<Self>) -> Result<Arc<ObjectServerLink>, CommitError> {
        let mut last = String::new();
        for endpoint in self.endpoints.current().iter() {
            match self.call(endpoint).await {
                Ok(link) => return Ok(link),
                Err(error) => last = error,
            }
        }
        Err(CommitError::Unavailable { text: last })
    }

    /// Connects to the object server at `address`, and records the peer addresses that it reports.
    async fn call(self: &Arc<Self>, address: &str) -> Result<Arc<ObjectServerLink>, String> {
        let dialing = connection::dial(&self.transport, address);
        let opened = timeout(DIAL_TIMEOUT, dialing).await;
        let late = || Transport::describe_timeout(address, DIAL_TIMEOUT);
        let opened = opened.map_err(|_| format!("{address}: {}", late()))?;
        let opened = opened.map_err(|error| error.to_string())?;
        let (send_queue, inlet) = send_queue(SEND_QUEUE_MAX);
        let waiting = Arc::new(OpenRequests {
            lanes: RequestLanes::new(),
            askers: Mutex::new(Some(HashMap::new())),
        });
        let (tell, told) = oneshot::channel();
        let requests = Arc::clone(&waiting);
        self.executor.spawn(async move {
            let why = connection::converse(opened, inlet, |reader| requests.deliver(reader, tell));
            let why = why.await;
            tracing::debug!(target: LOG_TARGET, why, "connection to an object server ended");
            requests.close();
        });
        let introduction = match timeout(INTRODUCTION, told).await {
            Ok(Ok(introduction)) => introduction,
            Ok(Err(_)) => return Err(format!("the server at {address} closed the connection")),
            Err(_) => {
                return Err(format!(
                    "the server at {address} did not offer its objects in time: it is unresponsive \
                     or was built without object support"
                ));
            }
        };
        let server = wire::server_id_in(&introduction.home).map_err(|error| error.to_string())?;
        let link = Arc::new(ObjectServerLink {
            node: introduction.node,
            server,
            send_queue,
            next: AtomicU64::new(1),
            waiting,
        });
        let mut known = lock(&self.known);
        for place in introduction.places {
            known.addresses.insert(place.node, place.address);
        }
        // Prefer the address that just worked. The address that the server advertises may be
        // reachable only from other object servers.
        known.addresses.insert(link.node.clone(), address.into());
        known.links.insert(link.node.clone(), Arc::clone(&link));
        Ok(link)
    }
}
