//! The connections of a client to homes.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rm_process::ProcessBound;
use rm_txn::{HomeId, TransactionId};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::connection;
use super::error::CommitError;
use super::outlet::{OUTLET_MAX, Outlet, outlet};
use super::wire::ROOM;
use super::wire::pb::request::Question;
use super::wire::pb::response::Answer;
use super::wire::{self, Said, pb};
use crate::clock::stamp_now;
use crate::executor::Executor;
use crate::process_identity::fresh_ticket;
use crate::transport::Transport;

/// A server welcomes whoever calls within so long, or another one is asked.
const DIALLING: Duration = Duration::from_secs(3);
/// A home says who it is within so long after its welcome. That is before the first ping: a server of an earlier version takes one for an
/// offence, and would not be known as such.
const INTRODUCTION: Duration = Duration::from_secs(2);

/// The homes that a client knows, and its connections to them.
#[derive(Debug)]
pub(crate) struct ObjectClient {
    transport: Transport,
    endpoints: Vec<String>,
    pub(super) executor: Executor,
    /// The client's part of the identities of its transactions.
    number: u64,
    /// The stamp of the last one.
    stamp: AtomicU64,
    known: ProcessBound<Mutex<KnownHomes>>,
}

#[derive(Debug, Default)]
struct KnownHomes {
    links: HashMap<String, Arc<HomeLink>>,
    addresses: BTreeMap<String, String>,
    /// Whoever has that of a name connects to it.
    turns: HashMap<String, Arc<tokio::sync::Mutex<()>>>,
}

/// A connection to one home.
#[derive(Debug)]
pub(super) struct HomeLink {
    pub(super) node: String,
    /// The identity of the home.
    pub(super) home: HomeId,
    /// Whether the server asks for the confirmation of a fenced transaction.
    pub(super) confirms: bool,
    outlet: Outlet,
    next: AtomicU64,
    waiting: Arc<Waiting>,
}

type Waiting = Mutex<Option<HashMap<u64, oneshot::Sender<Answer>>>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl HomeLink {
    /// Asks the home. `None`: the connection is over, and whether the home has heard it is not known.
    pub(super) async fn ask(&self, question: Question) -> Option<Answer> {
        self.question(question)?.await.ok()
    }

    /// Asks, and returns where the answer comes.
    fn question(&self, question: Question) -> Option<oneshot::Receiver<Answer>> {
        // Relaxed: only uniqueness counts.
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (tell, told) = oneshot::channel();
        lock(&self.waiting).as_mut()?.insert(number, tell);
        let question = Some(question);
        let request = pb::Request { number, question };
        match self.outlet.say(Said::Request(request)) {
            true => Some(told),
            false => {
                lock(&self.waiting).as_mut()?.remove(&number);
                None
            }
        }
    }

    /// Says that nobody waits for a transaction any more.
    pub(super) fn withdraw(&self, id: TransactionId) {
        drop(self.question(Question::Withdraw(wire::id_out(id))));
    }

    fn is_open(&self) -> bool {
        !self.outlet.is_closed()
    }
}

impl ObjectClient {
    pub(crate) fn new(
        transport: Transport,
        endpoints: Vec<String>,
        executor: Executor,
    ) -> Arc<Self> {
        Arc::new(Self {
            transport,
            endpoints,
            executor,
            number: fresh_ticket().boot().0,
            stamp: AtomicU64::new(0),
            known: ProcessBound::new(Mutex::default()),
        })
    }

    /// The identity of a new transaction.
    pub(super) fn fresh_id(&self) -> TransactionId {
        let now = stamp_now().as_nanos();
        let later = |last: u64| Some(now.max(last + 1));
        // Relaxed: only uniqueness counts.
        let last = self
            .stamp
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, later);
        let stamp = last.map_or(now, |last| now.max(last + 1));
        TransactionId {
            stamp,
            client: self.number,
        }
    }

    /// A home takes a new transaction for an old one, since this client's clock is behind. The next ones go by the home's.
    pub(super) fn behind(&self, node: &str, stamp: u64) -> CommitError {
        // Relaxed: only uniqueness counts.
        self.stamp.fetch_max(stamp, Ordering::Relaxed);
        let text = format!(
            "nothing was done: the clock of this client is behind that of '{node}'. Try again, and let NTP set it"
        );
        CommitError::Unavailable { text }
    }

    /// The connection to the home of that name. Of many who want it at once, one makes it.
    pub(super) async fn link(self: &Arc<Self>, node: &str) -> Result<Arc<HomeLink>, CommitError> {
        let open = || {
            let known = lock(&self.known);
            let link = known.links.get(node);
            link.filter(|link| link.is_open()).cloned()
        };
        if let Some(link) = open() {
            return Ok(link);
        }
        let turn = lock(&self.known)
            .turns
            .entry(node.into())
            .or_default()
            .clone();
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
        for endpoint in &self.endpoints {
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
                let known: Vec<_> = lock(&self.known).addresses.keys().cloned().collect();
                let known = known.join(", ");
                last = Some(format!(
                    "it is not known to '{}': name it with --homes {node}=HOST:PORT (known: {known})",
                    link.node
                ));
                continue;
            };
            match self.call(&address).await {
                Ok(link) if link.node == node => return Ok(link),
                Ok(link) => last = Some(format!("at {address} is the home '{}'", link.node)),
                Err(error) => last = Some(error),
            }
        }
        let why = last.unwrap_or_else(|| "the client has no endpoint".into());
        let text = format!("the home '{node}' cannot be reached: {why}");
        Err(CommitError::Unavailable { text })
    }

    /// Returns whether some home has answered, and none knows this one.
    pub(super) fn is_stranger(&self, node: &str) -> bool {
        let known = lock(&self.known);
        !known.addresses.is_empty() && !known.addresses.contains_key(node)
    }

    /// Returns `true` if this client has ever had a connection to `node`.
    #[cfg(feature = "cli")]
    pub(crate) fn has_connected(&self, node: &str) -> bool {
        lock(&self.known).links.contains_key(node)
    }

    /// The names of the homes that are known.
    pub(super) fn nodes(&self) -> Vec<String> {
        lock(&self.known).addresses.keys().cloned().collect()
    }

    /// The connection to any home.
    pub(super) async fn any_link(self: &Arc<Self>) -> Result<Arc<HomeLink>, CommitError> {
        let mut last = String::new();
        for endpoint in &self.endpoints {
            match self.call(endpoint).await {
                Ok(link) => return Ok(link),
                Err(error) => last = error,
            }
        }
        Err(CommitError::Unavailable { text: last })
    }

    /// Connects to the home at that address, and learns of others.
    async fn call(self: &Arc<Self>, address: &str) -> Result<Arc<HomeLink>, String> {
        let dialling = connection::dial(&self.transport, address);
        let opened = timeout(DIALLING, dialling).await;
        let opened = opened.map_err(|_| format!("no answer from {address} within {DIALLING:?}"))?;
        let opened = opened.map_err(|error| error.to_string())?;
        let (outlet, inlet) = outlet(OUTLET_MAX);
        let waiting: Arc<Waiting> = Arc::new(Mutex::new(Some(HashMap::new())));
        let (tell, told) = oneshot::channel();
        let answers = Arc::clone(&waiting);
        self.executor.spawn(async move {
            let mut tell = Some(tell);
            let room = Semaphore::new(ROOM);
            let why = connection::converse(opened, inlet, &room, |said| {
                match said {
                    Said::Introduction(introduction) => {
                        if let Some(tell) = tell.take() {
                            let _ = tell.send(introduction);
                        }
                    }
                    Said::Response(response) => {
                        let asker = lock(&answers)
                            .as_mut()
                            .and_then(|all| all.remove(&response.number));
                        if let (Some(asker), Some(answer)) = (asker, response.answer) {
                            let _ = asker.send(answer);
                        }
                    }
                    Said::Request(_) | Said::Message(_) => {}
                }
                Ok(())
            });
            let why = why.await;
            tracing::debug!(why, "connection to a home is over");
            // Whoever waits for an answer finds out.
            lock(&answers).take();
        });
        let introduction = match timeout(INTRODUCTION, told).await {
            Ok(Ok(introduction)) => introduction,
            Ok(Err(_)) => return Err(format!("the server at {address} closed the connection")),
            Err(_) => {
                return Err(format!(
                    "the server at {address} keeps no objects: it is of an earlier version, or was built without them"
                ));
            }
        };
        let home = wire::home_in(&introduction.home).map_err(|error| error.to_string())?;
        let link = Arc::new(HomeLink {
            node: introduction.node,
            home,
            confirms: introduction.confirms,
            outlet,
            next: AtomicU64::new(1),
            waiting,
        });
        let mut known = lock(&self.known);
        for place in introduction.places {
            known.addresses.insert(place.node, place.address);
        }
        // The address that led here is good; what the home says of itself may only be so for other homes.
        known.addresses.insert(link.node.clone(), address.into());
        known.links.insert(link.node.clone(), Arc::clone(&link));
        Ok(link)
    }
}
