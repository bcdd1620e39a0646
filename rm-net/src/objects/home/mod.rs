//! A home: a node that keeps objects, and takes part in transactions.
//!
//! ```text
//! connections   tasks: check who may do what, and bring inputs          places
//! driver        one thread: the machine of `rm-txn`, in batches         driver
//! log           the database: one synced write for each batch           log
//! ```

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

use rm_core::session::packet::Welcome;
use rm_txn::{HomeId, TransactionId};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::driver::{HomeDriver, HomeEvent};
use self::log::{HomeAddress, Log};
use self::places::{Places, same_identity};
use self::requests::ObjectCallers;
use self::responder::Responder;
use super::outlet::Outlet;
use super::wire::{self, pb};
use crate::access_rules::AccessRules;
use crate::connection::PendingConnection;
use crate::context::{BoxFuture, NodeContext, ObjectService};
use crate::error::StartError;
use crate::executor::{AbortOnDrop, Executor};
use crate::transport::Transport;

mod budget;
mod driver;
mod log;
mod participants;
mod peers;
mod places;
mod requests;
mod responder;
mod rights;
mod submission;
mod submitters;

use self::participants::Job;
pub(crate) use self::participants::Participants;
pub use self::participants::{Change, Participant, Rejected};

/// The settings of a home.
#[derive(Clone, Debug, Default)]
pub(crate) struct HomeSettings {
    /// Where others reach it.
    pub(crate) address: String,
    /// Other homes, by name, and where they are.
    pub(crate) homes: Vec<(String, String)>,
    pub(crate) participants: Participants,
}

/// The face of a home to its connections.
#[derive(Debug)]
pub(crate) struct ObjectHome {
    id: HomeId,
    node: String,
    address: String,
    events: mpsc::Sender<HomeEvent>,
    places: Places,
    callers: ObjectCallers,
    /// How many transactions are under way.
    pending: AtomicUsize,
    transport: Transport,
    participants: Participants,
    executor: Executor,
    rules: Arc<AccessRules>,
    /// The node has stopped: no connection goes on.
    ended: CancellationToken,
    context: std::sync::Weak<NodeContext>,
}

impl ObjectService for ObjectHome {
    fn serve(self: Arc<Self>, pending: PendingConnection, welcome: Welcome) -> BoxFuture<'static> {
        Box::pin(self.serve_connection(pending, welcome))
    }

    fn enforce_rules(&self) {
        self.apply_new_rules();
    }

    fn stop(&self) -> BoxFuture<'_> {
        Box::pin(async {
            let (done, ended) = oneshot::channel();
            let _ = self.events.send(HomeEvent::Stop(done));
            let _ = ended.await;
        })
    }

    #[cfg(feature = "metrics")]
    fn pending(&self) -> usize {
        // Relaxed: a number for people.
        self.pending.load(Ordering::Relaxed)
    }
}

impl ObjectHome {
    /// Opens the database in that directory, and starts the thread of the home.
    pub(crate) fn open(
        context: &Arc<NodeContext>,
        transport: Transport,
        dir: &Path,
        settings: HomeSettings,
    ) -> Result<Arc<Self>, StartError> {
        let unusable = |error: rusqlite::Error| {
            use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
            let path = dir.join(log::FILE);
            match error.sqlite_error_code() {
                Some(DatabaseCorrupt | NotADatabase) => StartError::ObjectsDamaged {
                    path,
                    what: error.to_string(),
                },
                _ => StartError::DataDir {
                    path,
                    source: std::io::Error::other(error),
                },
            }
        };
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(std::io::Error::other)?;
        let id = HomeId(u128::from_be_bytes(random));
        let log = Log::open(dir, id, settings.participants.clone()).map_err(unusable)?;
        let places = Places::default();
        places.remember(log.places().map_err(unusable)?);
        let own = HomeAddress {
            node: context.name.clone(),
            address: settings.address.clone(),
        };
        places.remember([(log.id(), own)]);
        places.tell(settings.homes);
        let (events, inbox) = mpsc::channel();
        let home = Arc::new(Self {
            id: log.id(),
            node: context.name.clone(),
            address: settings.address,
            events,
            places,
            callers: ObjectCallers::default(),
            pending: AtomicUsize::new(0),
            transport,
            participants: settings.participants,
            executor: context.executor.clone(),
            rules: Arc::clone(&context.rules),
            ended: context.ended.clone(),
            context: Arc::downgrade(context),
        });
        let driver = HomeDriver::new(log, Arc::downgrade(&home)).map_err(unusable)?;
        thread::Builder::new()
            .name("rm-objects".into())
            .spawn(move || driver.run(&inbox))
            .map_err(StartError::NoThread)?;
        home.greet();
        let (ended, stopped) = (context.ended.clone(), Arc::clone(&home));
        context.executor.spawn(async move {
            ended.cancelled().await;
            stopped.stop().await;
        });
        Ok(home)
    }

    fn note_pending(&self, count: usize) {
        // Relaxed: as in `pending`.
        self.pending.store(count, Ordering::Relaxed);
    }

    fn tell(&self, event: HomeEvent) {
        // After the thread has ended there is nobody to tell: the connection ends soon.
        let _ = self.events.send(event);
    }

    fn start_job(&self, job: Job) {
        let events = self.events.clone();
        self.participants.start(job, &self.executor, events);
    }

    /// Takes over what the cluster knows of its members.
    fn learn_members(&self) {
        let domain = self.context.upgrade().and_then(|context| context.domain());
        if let Some(view) = domain.and_then(|domain| domain.view()) {
            let members = view.members().iter();
            let members = members.filter(|member| member.name != self.node.as_bytes());
            self.places.tell(members.map(|member| {
                let name = String::from_utf8_lossy(&member.name).into_owned();
                (name, member.address.clone())
            }));
        }
    }

    /// Another home says who it is. Returns that.
    fn on_introduction(
        &self,
        introduction: &pb::Introduction,
        outlet: &Outlet,
    ) -> Result<HomeId, String> {
        let home = wire::home_in(&introduction.home).map_err(|error| error.to_string())?;
        let place = HomeAddress {
            node: introduction.node.clone(),
            address: introduction.address.clone(),
        };
        let introduced = if home == self.id {
            Err(same_identity(&self.node, &place.node))
        } else {
            self.places.introduce(home, place, outlet)
        };
        for (home, place) in introduced.inspect_err(|why| tracing::error!("{why}"))? {
            self.tell(HomeEvent::Place(home, place));
        }
        self.tell(HomeEvent::IsBack);
        Ok(home)
    }

    /// The home of that name, if it is this one, or there is a connection to it.
    fn home_named(&self, node: &str) -> Option<HomeId> {
        if node == self.node {
            return Some(self.id);
        }
        self.places.present(node)
    }

    /// Calls homes that a transaction needs, and tells the driver how that went. It ends with the handle.
    fn call_for(
        self: &Arc<Self>,
        transaction: TransactionId,
        nodes: Vec<String>,
        until: Instant,
    ) -> AbortOnDrop<()> {
        let home = Arc::clone(self);
        AbortOnDrop::new(self.executor.spawn(async move {
            let reached = home.reach(nodes, until).await;
            home.tell(HomeEvent::Reached(transaction, reached));
        }))
    }
}
