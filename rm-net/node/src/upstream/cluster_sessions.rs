//! The sessions of one borrower with its cluster: one with each member of the view.
//!
//! A client starts with addresses and no view. It opens a session with whoever answers there, and is told the view; from
//! then on that session is the one with that member. A node in the middle of a tree knows no view: then it is the one
//! creditor of everything. A member's borrower has no addresses, and is given its view.
//!
//! Views arrive over any session and are adopted one at a time, by one task: resources are visited, and wakers woken,
//! with no lock held. Packets of a newer epoch wait for that.
//!
//! **Cancellation.** The sessions end when their node is told to stop, and say goodbye. Those with members that left the view
//! are dropped without a word: nothing rests on them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use rm_core::id::PeerId;
use rm_core::session::packet::{Body, Hello, Packet, WIRE_VERSION};
use rm_core::view::{Member, RootId, View};
use rm_process::Unpoisoned as _;
use rm_wire::frame::PacketCodec;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::codec::{Decoder as _, Encoder as _};
use tokio_util::sync::CancellationToken;

use crate::context::NodeContext;
use crate::error::ConnectError;
use crate::server::Server;
use crate::sys::backoff::Backoff;
use crate::transport::Transport;
use crate::upstream::supervisor::{ATTEMPT, ClientPhase, Supervisor};

const LOG_TARGET: &str = "rm_net::cluster_sessions";

/// Without any session for so long, the addresses are asked for a view: all members may be others by now, or the only one in a
/// later life. After each time in vain the pause is twice as long.
const ASK_AFTER_MIN: Duration = Duration::from_millis(50);
/// The longest such pause.
const ASK_AFTER_MAX: Duration = Duration::from_secs(2);

/// Whoever ends waits at least so long until it has claimed everything.
const SETTLE_MIN: Duration = Duration::from_secs(5);
/// The pause between two looks whether everything is claimed.
const SETTLED_EVERY: Duration = Duration::from_millis(20);

/// Endpoints are given so long to say which cluster they belong to.
const LOOK_PATIENCE: Duration = Duration::from_millis(250);

/// The sessions of one borrower, and what they share.
#[derive(Debug)]
pub(crate) struct ClusterSessions {
    context: Arc<NodeContext>,
    /// How connections are made.
    transport: Transport,
    /// Where to ask for a view.
    endpoints: Vec<String>,
    /// The newest view that was heard of.
    newest: watch::Sender<Option<Arc<View>>>,
    /// How the borrower stands.
    phase: watch::Sender<ClientPhase>,
    /// How each session stands.
    sessions: Mutex<BTreeMap<RootId, ClientPhase>>,
    /// With whom there are sessions, and what ends each when that one is a member no more.
    members: Mutex<BTreeMap<RootId, CancellationToken>>,
    /// What a node in the middle lends by.
    below: Option<Arc<Server>>,
    /// Of a member: its lender, which tells the others.
    lender: Mutex<Option<Arc<Server>>>,
    /// A task keeps the domain until everything is claimed.
    stays: AtomicBool,
}

impl ClusterSessions {
    /// The sessions of a client, or of a node in the middle, that asks these addresses; or with none, of a member.
    pub(crate) fn new(
        context: Arc<NodeContext>,
        transport: Transport,
        endpoints: Vec<String>,
        below: Option<Arc<Server>>,
    ) -> (Arc<Self>, watch::Receiver<ClientPhase>) {
        let last = "no connection yet".into();
        let refused = None;
        let (phase, receiver) = watch::channel(ClientPhase::Connecting { last, refused });
        let cluster = Self {
            context,
            transport,
            endpoints,
            newest: watch::Sender::new(None),
            phase,
            sessions: Mutex::default(),
            members: Mutex::default(),
            below,
            lender: Mutex::new(None),
            stays: AtomicBool::new(false),
        };
        (Arc::new(cluster), receiver)
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<RootId, ClientPhase>> {
        self.sessions.lock().unpoisoned()
    }

    /// The node's lender, where these are the sessions of a member.
    pub(crate) fn lender(&self) -> Option<Arc<Server>> {
        let lender = self.lender.lock();
        lender.unpoisoned().clone()
    }

    /// The lender of the member whose borrower it is, while that is registered.
    #[cfg(feature = "etcd")]
    pub(crate) fn set_lender(&self, lender: Option<Arc<Server>>) {
        let place = self.lender.lock();
        *place.unpoisoned() = lender;
    }

    /// A view was heard of.
    pub(crate) fn on_view(&self, view: Arc<View>) {
        self.newest.send_if_modified(|newest| {
            let is_newer = newest
                .as_ref()
                .is_none_or(|known| view.epoch() > known.epoch());
            if is_newer {
                *newest = Some(view);
            }
            is_newer
        });
    }

    /// The session with that member stands so.
    pub(crate) fn note(&self, root: RootId, left: &CancellationToken, phase: ClientPhase) {
        let mut sessions = self.sessions();
        // Who leaves does so before its session is taken out.
        if left.is_cancelled() {
            return;
        }
        sessions.insert(root, phase);
        let phase = overall(&sessions);
        drop(sessions);
        if let Some(phase) = phase {
            self.phase.send_replace(phase);
        }
    }

    /// The session with a member that has left stands no more.
    fn forget(&self, root: RootId) {
        let mut sessions = self.sessions();
        sessions.remove(&root);
        let last = "the members of the view are being connected to".into();
        let phase = overall(&sessions).unwrap_or(ClientPhase::Connecting {
            last,
            refused: None,
        });
        drop(sessions);
        self.phase.send_replace(phase);
    }

    /// Returns whether the view has several members.
    pub(crate) fn has_many(&self) -> bool {
        let view = self.newest.borrow();
        view.as_ref().is_some_and(|view| view.members().len() > 1)
    }

    /// The address of that member, by its own word, if it is not the only one.
    pub(crate) fn address(&self, root: Option<RootId>) -> Option<String> {
        let view = self.newest.borrow().clone()?;
        let member = view.member(root?)?;
        (view.members().len() > 1).then(|| member.address.clone())
    }

    /// The session with that member.
    pub(crate) fn peer(&self, root: RootId) -> Option<PeerId> {
        match self.sessions().get(&root) {
            Some(ClientPhase::Connected { peer, .. }) => Some(*peer),
            _ => None,
        }
    }

    /// The first session, with whoever answered, turned out to be that with a member. Returns what ends it.
    pub(crate) fn enlist(&self, root: RootId) -> CancellationToken {
        let mut members = self.members.lock().unpoisoned();
        members.entry(root).or_default().clone()
    }

    /// Runs until the node is told to stop.
    pub(crate) async fn run(self: Arc<Self>) {
        let _end = EndOfSessions(&self);
        let mut tasks = JoinSet::new();
        if !self.endpoints.is_empty() {
            let endpoints = self.endpoints.clone();
            let first = Supervisor::first(&self, endpoints, self.phase.clone());
            tasks.spawn(first.run());
        }
        self.follow(&mut tasks).await;
        // They say goodbye by themselves.
        while tasks.join_next().await.is_some() {}
        // Requests that wait would wait for ever.
        if let Some(domain) = self.context.domain() {
            domain.shut_down();
        }
    }

    /// Asks the addresses, one after the other, until one knows a view.
    async fn ask_all(&self) {
        for endpoint in &self.endpoints {
            if let Ok(Ok(Some(view))) = tokio::time::timeout(
                ATTEMPT,
                ask_for_view(&self.context, &self.transport, endpoint),
            )
            .await
            {
                return self.on_view(view);
            }
        }
    }

    /// Looks whether the endpoints lead to one cluster, as far as they answer at once.
    ///
    /// Two views without a common node are those of different clusters: a cluster does not change all its members between two
    /// questions.
    pub(crate) async fn look_for_clusters(self: Arc<Self>) -> Result<(), ConnectError> {
        if self.endpoints.len() < 2 {
            return Ok(());
        }
        let mut questions = JoinSet::new();
        for endpoint in self.endpoints.clone() {
            let cluster = Arc::clone(&self);
            questions.spawn(async move {
                let view = ask_for_view(&cluster.context, &cluster.transport, &endpoint).await;
                (endpoint, view.ok().flatten())
            });
        }
        let mut known: Option<(String, Arc<View>)> = None;
        let compare = async {
            while let Some(answer) = questions.join_next().await {
                let Ok((endpoint, Some(view))) = answer else {
                    continue;
                };
                let Some((other, first)) = &known else {
                    known = Some((endpoint, view));
                    continue;
                };
                let is_in_first = |member: &Member| {
                    let mut members = first.members().iter();
                    members.any(|known| known.name == member.name)
                };
                if !view.members().iter().any(is_in_first) {
                    let other = other.clone();
                    return Err(ConnectError::SeveralClusters { endpoint, other });
                }
            }
            Ok(())
        };
        let compared = tokio::time::timeout(LOOK_PATIENCE, compare).await;
        compared.unwrap_or(Ok(()))
    }

    /// Waits until each creditor has heard what is claimed of it, and no longer than half of the lease. Cancel safe.
    ///
    /// Whoever ends before that, while a server is down or has just joined, is waited for by all others for as long as its lease
    /// would have lasted.
    pub(crate) async fn settle(&self) {
        if self.is_settled() || !self.context.has_session() {
            return;
        }
        // A member that dies is out of the view after a third of the lease, or a little later.
        let view = self.context.domain().and_then(|domain| domain.view());
        let lease = view.map_or(Duration::ZERO, |view| view.lease().length());
        let (within, started) = (SETTLE_MIN.max(lease / 2), Instant::now());
        // Twice in a row: a new session is there for a moment before anything is claimed over it.
        let mut looks = 0;
        while looks < 2 && started.elapsed() < within {
            let pause = std::future::pending::<()>();
            self.context.executor.within(SETTLED_EVERY, pause).await;
            looks = if self.is_settled() { looks + 1 } else { 0 };
        }
    }

    fn is_settled(&self) -> bool {
        self.context.has_session() && self.context.has_claimed()
    }

    /// Keeps the domain of a client until everything is claimed, though its program may drop it before: to be called when something
    /// moved, or a connection broke.
    pub(crate) fn stay_until_settled(self: &Arc<Self>) {
        // Relaxed: whoever comes while another one stays finds that one looking.
        if self.endpoints.is_empty() || self.stays.swap(true, Ordering::Relaxed) {
            return;
        }
        let (cluster, domain) = (Arc::clone(self), self.context.domain_in_use());
        self.context.executor.spawn(async move {
            cluster.settle().await;
            cluster.stays.store(false, Ordering::Relaxed);
            drop(domain);
        });
    }

    /// Waits until there has been no session for the next pause. Cancel safe.
    async fn lost(&self, backoff: &mut Backoff) {
        let mut phase = self.phase.subscribe();
        let is_connected = |phase: &ClientPhase| matches!(phase, ClientPhase::Connected { .. });
        loop {
            if is_connected(&phase.borrow()) {
                backoff.reset();
            }
            // The sender is ours: it does not go away.
            let _ = phase.wait_for(|phase| !is_connected(phase)).await;
            let back = phase.wait_for(is_connected);
            if tokio::time::timeout(backoff.pause(), back).await.is_err() {
                backoff.next_pause();
                return;
            }
        }
    }

    /// Keeps a session with each member of the newest view.
    async fn follow(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        let mut views = self.newest.subscribe();
        views.mark_changed();
        let mut backoff = Backoff::new(ASK_AFTER_MIN, ASK_AFTER_MAX);
        loop {
            let may_ask = !self.endpoints.is_empty() && views.borrow().is_some();
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                () = self.context.stopping.cancelled() => return,
                () = self.lost(&mut backoff), if may_ask => {
                    let mut newer = views.clone();
                    tokio::select! {
                        () = self.ask_all() => {}
                        _ = newer.changed() => {}
                        () = self.context.stopping.cancelled() => return,
                    }
                    continue;
                }
            }
            while tasks.try_join_next().is_some() {}
            let view = views.borrow_and_update().clone();
            if let Some(view) = view {
                self.adopt(&view);
                self.connect(&view, tasks);
                self.stay_until_settled();
            }
        }
    }

    fn adopt(&self, view: &Arc<View>) {
        let Some(domain) = self.context.domain() else {
            return;
        };
        // What is claimed and asked for from here on goes under the new epoch.
        self.context.standing.set_epoch(view.epoch());
        if domain.adopt(view).is_some() {
            tracing::info!(target: LOG_TARGET, %view, "adopted");
        }
        self.context.standing.set_adopted(view.epoch());
    }

    /// Ends the sessions with those who left, and begins those with newcomers.
    fn connect(self: &Arc<Self>, view: &View, tasks: &mut JoinSet<()>) {
        let mut members = self.members.lock().unpoisoned();
        members.retain(|root, left| {
            let stays = view.has(*root);
            if !stays {
                left.cancel();
                self.forget(*root);
            }
            stays
        });
        let is_only = view.members().len() == 1 && !self.endpoints.is_empty();
        for member in view.members() {
            let root = member.id();
            members.entry(root).or_insert_with(|| {
                let left = CancellationToken::new();
                // The only one is where it was asked, whatever it calls that place.
                let endpoints = if is_only {
                    self.endpoints.clone()
                } else {
                    vec![member.address.clone()]
                };
                let supervisor = Supervisor::of_member(self, root, endpoints, left.clone());
                tasks.spawn(supervisor.run());
                left
            });
        }
    }

    /// The newest view that was heard of.
    #[cfg(feature = "etcd")]
    pub(crate) fn newest(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.newest.subscribe()
    }

    /// The transport by which connections are made.
    pub(crate) const fn transport(&self) -> &Transport {
        &self.transport
    }

    pub(crate) const fn context(&self) -> &Arc<NodeContext> {
        &self.context
    }

    pub(crate) fn below(&self) -> Option<Arc<Server>> {
        self.below.clone()
    }
}

/// A guard that tells whoever waits for the end of the sessions that it has come, also where their runtime ended with them.
struct EndOfSessions<'a>(&'a ClusterSessions);

impl Drop for EndOfSessions<'_> {
    fn drop(&mut self) {
        self.0.phase.send_replace(ClientPhase::Closed);
        self.0.context.ended.cancel();
    }
}

/// The phase of a borrower whose sessions stand so: connected if any is.
fn overall(sessions: &BTreeMap<RootId, ClientPhase>) -> Option<ClientPhase> {
    let connected = |phase: &&ClientPhase| matches!(phase, ClientPhase::Connected { .. });
    let best = sessions.values().find(connected);
    best.or_else(|| sessions.values().next()).cloned()
}

/// Asks an address for the newest view it knows, if it knows one.
async fn ask_for_view(
    context: &NodeContext,
    transport: &Transport,
    endpoint: &str,
) -> std::io::Result<Option<Arc<View>>> {
    let dialled = transport.dial(endpoint).await;
    let stream = dialled.map_err(std::io::Error::other)?;
    // Perhaps itself.
    let _call = context.self_connections.note(&stream);
    let hello = Hello {
        version: WIRE_VERSION,
        name: context.name.clone().into_bytes(),
        boot: context.party.boot,
        ticket: context.ticket,
        session: 0,
        reg: 0,
        next_expected: 1,
        capitals: Vec::new(),
    };
    let packet = Packet {
        epoch: 0,
        stamp: context.standing.highest_stamp(),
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
