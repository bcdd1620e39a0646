//! The creditor's end of connections: its sessions, from their start to their end.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rm_core::cluster::{Lender, Report};
use rm_core::id::{Party, PeerId};
use rm_core::inspect::NodeRole;
use rm_core::runtime::Host as _;
use rm_core::session::packet::Hello;
use rm_core::session::{CreditorConfig, CreditorSession, CreditorSessions, Session};
use rm_core::time::Time;
use rm_core::view::{RootId, View};
use rm_process::Unpoisoned as _;
use tokio::sync::{Notify, Semaphore};

use self::clock_skew::WrongClocks;
use self::events::ServerHandler;
use self::idle_time::Quiet;
pub(crate) use self::refusals::RefusalLog;
use crate::context::NodeContext;
use crate::data_dir::{LoanNotes, Store};
use crate::peer::Peer;
use crate::peer::connection::PendingConnection;
use crate::transport::Listeners;

mod accept;
mod access;
mod admission;
pub(crate) mod clock_skew;
pub(crate) mod commands;
mod events;
pub(crate) mod fd_budget;
mod hold_checks;
mod idle_time;
mod lending;
mod maintenance;
mod operators;
mod queries;
mod refusals;
mod wants;

pub(crate) use self::accept::accept;
#[cfg(feature = "etcd")]
pub(crate) use self::accept::{NoServer, why_no_member};
pub(crate) use self::queries::totals_by_name;

/// Whoever connects has so long to say hello.
const HELLO_PATIENCE: Duration = Duration::from_secs(5);
/// Sessions at once of one identity, those included that only wait for their lease. Of all there are twice as many.
pub(crate) const SESSIONS_MAX: usize = 16_384;
/// Goodbyes are given so long to leave.
const GOODBYE: Duration = Duration::from_millis(300);

/// The place in the tree of a node that listens.
#[derive(Debug)]
pub(crate) enum TreePosition {
    /// It is a member of a cluster, which has a root for each resource.
    #[cfg(feature = "etcd")]
    Member {
        lender: Box<Lender>,
        coordinator: String,
    },
    /// It is the only member, and the root of everything: of what it lends, something is on disk.
    Root {
        store: Box<Store>,
        lender: Box<Lender>,
    },
    /// In the middle. It borrows what it lends, so the lease of its own creditor covers it over any crash.
    Middle { creditor: String },
}

/// Limits of a server, where they are others than those by default.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ServerLimits {
    /// Whoever connects has so long to say hello.
    pub(crate) hello_patience: Option<Duration>,
    /// Wants of all sessions that wait at once.
    pub(crate) wants_max: Option<u64>,
    /// The run of this very process, where it uses nothing of what it lends.
    pub(crate) idle: Option<Party>,
}

/// The server's part of a node: what one that listens has beyond its context.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) config: CreditorConfig,
    pub(crate) started: Time,
    /// What it is the root of, and what it knows of that; `None` in the middle of a tree.
    lender: Option<Mutex<Lender>>,
    /// The view that the lender has adopted: for those who do not wait for it.
    adopted: Mutex<Option<Arc<View>>>,
    early_reports: Mutex<BTreeMap<RootId, Report>>,
    /// The lender has something to do.
    lender_changed: Notify,
    /// Another member has heard of this one's borrowers, or there is another view.
    listed: Notify,
    idle: Option<Party>,
    hello_patience: Duration,
    /// Wants of all sessions that wait at once; more are refused.
    wants_max: u64,
    /// Whom no handshake was made with.
    refusals: RefusalLog,
    /// Whom the rules do not admit: apart, so that those who are nobody cannot hide them.
    unadmitted: RefusalLog,
    /// Sessions that are refused later than that.
    denied: RefusalLog,
    /// Clients for which too few files may be open.
    crowded: RefusalLog,
    /// Orders that are refused. Those that are carried out are always logged.
    unordered: RefusalLog,
    /// What it is to the others.
    role: NodeRole,
    /// What coordinates the cluster, for people.
    coordinator: String,
    /// Of a node in the middle of a tree, where its creditor is.
    creditor: Option<String>,
    /// Whoever admits a session, and whoever notes on disk that there is none, has this lock, so that the
    /// note on disk is there before the first session and goes only when there is none. It may be held
    /// while the disk is slow: so only blocking tasks take it, and before that of the sessions.
    notes: Mutex<LoanNotes>,
    /// Held for moments only.
    sessions: Mutex<CreditorSessions>,
    /// All credit is home and none is lent any more: no session trusts anything, now or later.
    pub(crate) is_wound_up: AtomicBool,
    /// A blocking task looks after the server: where the disk hangs, one such task waits for it, not one more
    /// every second.
    is_maintained: Arc<AtomicBool>,
    /// Since when there has been no session.
    quiet: Mutex<Quiet>,
    wrong_clocks: WrongClocks,
    /// A permit for each question that goes over all resources and is being answered.
    long_questions: Semaphore,
    /// The rules have changed: when sessions end that were asked to give back what these forbid, and have not.
    rules_settle_at: Mutex<Option<Time>>,
}

impl Server {
    pub(crate) fn new(
        context: Arc<NodeContext>,
        config: CreditorConfig,
        place: TreePosition,
        limits: ServerLimits,
    ) -> Arc<Self> {
        let started = context.now();
        let mut creditor = None;
        let (role, notes, lender, coordinator) = match place {
            TreePosition::Root { store, lender } => {
                let notes = LoanNotes::Disk(*store);
                (
                    NodeRole::Standalone,
                    notes,
                    Some(lender),
                    "standalone".into(),
                )
            }
            #[cfg(feature = "etcd")]
            TreePosition::Member {
                lender,
                coordinator,
            } => (
                NodeRole::Member,
                LoanNotes::Needless,
                Some(lender),
                coordinator,
            ),
            TreePosition::Middle { creditor: above } => {
                let coordinator = format!("borrows from {above}");
                creditor = Some(above);
                (NodeRole::Relay, LoanNotes::Needless, None, coordinator)
            }
        };
        let sessions = CreditorSessions::new(config.reg, 2 * SESSIONS_MAX);
        Arc::new(Self {
            context,
            config,
            started,
            lender: lender.map(|lender| Mutex::new(*lender)),
            adopted: Mutex::default(),
            early_reports: Mutex::default(),
            lender_changed: Notify::new(),
            listed: Notify::new(),
            idle: limits.idle,
            hello_patience: limits.hello_patience.unwrap_or(HELLO_PATIENCE),
            wants_max: limits.wants_max.unwrap_or(wants::WANTS_MAX),
            refusals: RefusalLog::default(),
            unadmitted: RefusalLog::default(),
            denied: RefusalLog::default(),
            crowded: RefusalLog::default(),
            unordered: RefusalLog::default(),
            role,
            coordinator,
            creditor,
            notes: Mutex::new(notes),
            sessions: Mutex::new(sessions),
            is_wound_up: AtomicBool::new(false),
            is_maintained: Arc::default(),
            quiet: Mutex::default(),
            wrong_clocks: WrongClocks::default(),
            long_questions: Semaphore::new(queries::LONG_QUESTIONS_MAX),
            rules_settle_at: Mutex::default(),
        })
    }

    fn notes(&self) -> MutexGuard<'_, LoanNotes> {
        self.notes.lock().unpoisoned()
    }

    fn sessions(&self) -> MutexGuard<'_, CreditorSessions> {
        self.sessions.lock().unpoisoned()
    }

    /// Accepts connections until told to stop; then says goodbye to all, and ends.
    pub(crate) async fn listen(self: Arc<Self>, listeners: Listeners) {
        let present = || Ok(Arc::clone(&self));
        accept(listeners, &self.context.stopping, present).await;
        if self.role == NodeRole::Relay {
            // Whoever keeps the session with the creditor ends it after these, and then all tasks.
            return;
        }
        self.part().await;
    }

    /// Says goodbye to all, and ends.
    pub(crate) async fn part(&self) {
        for peer in self.context.peers.all() {
            peer.bye("the server is stopping", |_| {});
        }
        let all_said = async {
            while self
                .context
                .peers
                .all()
                .iter()
                .any(|peer| peer.is_connected())
            {
                tokio::time::sleep(GOODBYE / 30).await;
            }
        };
        let _ = tokio::time::timeout(GOODBYE, all_said).await;
        self.context.ended.cancel();
    }

    /// The session, over this connection and those that follow, until it is over for good.
    async fn run(self: Arc<Self>, mut pending: PendingConnection, hello: Hello, id: PeerId) {
        let session = CreditorSession::accept(self.context.now(), &self.config, &hello);
        let party = session.party();
        let name = String::from_utf8_lossy(&hello.name).into_owned();
        let known = (name, pending.identity.clone());
        let peer = Peer::new(
            &self.context.standing,
            id,
            party,
            known,
            Session::Creditor(session),
        );
        if let Some(domain) = self.context.domain() {
            domain.compare_capitals(id, &hello.capitals);
        }
        self.context.peers.add(&peer);
        if self.check_access(&hello, &pending.identity).is_err() {
            // The rules have changed since it was admitted, and it was not there when they were enforced.
            peer.dismiss();
        }
        pending.hello = Some(hello);
        if !self.sessions().is_newest(party, id) {
            peer.supersede();
        }
        let mut events = ServerHandler {
            server: &self,
            peer: &peer,
        };
        peer.run(pending, &mut events).await;
        self.context.peers.remove(id);
        peer.over.cancel();
    }
}
