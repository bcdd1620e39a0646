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
use std::time::Duration;

use rm_core::access::{Action, Forbidden, Identity, Target};
use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType as _;
use rm_core::session::packet::{Body, Welcome};
use rm_core::stamp::STAMP_AHEAD_MAX;
use rm_rwlock::RwLockType;
use rm_txn::{HomeId, Input, Operation, Part, TransactionId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::driver::{HomeDriver, HomeEvent, Question, Submission};
use self::log::{HomeAddress, Log};
use self::places::{Places, same_identity};
use super::connection::{self, WelcomedConnection};
use super::outlet::{OUTLET_MAX, Outlet, OutletItem, outlet};
use super::wire::{self, Said, pb};
use super::{MARK, OBJECT_TYPE};
use crate::access_rules::AccessRules;
use crate::clock::stamp_now;
use crate::connection::PendingConnection;
use crate::context::{BoxFuture, NodeContext, ObjectService};
use crate::error::StartError;
use crate::executor::{AbortOnDrop, Executor};
use crate::transport::Transport;

mod driver;
mod log;
mod participants;
mod places;

use self::participants::Job;
pub(crate) use self::participants::Participants;
pub use self::participants::{Change, Participant, Rejected};

/// No transaction waits for longer: what others have done beside it is kept as long as it waits.
const WITHIN_MAX: Duration = Duration::from_secs(10 * 60);
/// A transaction has so long to lock what it needs, where its client says nothing.
const WITHIN: Duration = Duration::from_secs(5);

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

/// The way to answer one request.
#[derive(Debug)]
pub(super) struct Responder {
    outlet: Outlet,
    number: u64,
    /// The room that the request takes, until its answer is written.
    room: Option<OwnedSemaphorePermit>,
}

impl Responder {
    fn send(self, answer: pb::response::Answer) {
        self.put(answer).write();
    }

    /// Queues the answer, and returns what is to be written.
    fn put(self, answer: pb::response::Answer) -> Outlet {
        let response = pb::Response {
            number: self.number,
            answer: Some(answer),
        };
        // There is room for the answers of all requests. Whoever asked may be gone.
        let said = Said::Response(response);
        let room = self.room;
        self.outlet.put(OutletItem { said, room });
        self.outlet
    }

    fn fail(self, code: pb::failure::Code, text: impl Into<String>) {
        let failure = wire::failure(code, text);
        self.send(pb::response::Answer::Failure(failure));
    }
}

impl ObjectService for ObjectHome {
    fn serve(self: Arc<Self>, pending: PendingConnection, welcome: Welcome) -> BoxFuture<'static> {
        Box::pin(self.serve_connection(pending, welcome))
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

    /// Serves one connection, whose hello was admitted, to its end.
    async fn serve_connection(self: Arc<Self>, pending: PendingConnection, welcome: Welcome) {
        let PendingConnection {
            stream,
            identity,
            input,
            room: _room,
            ..
        } = pending;
        if connection::say(&stream, Body::Welcome(welcome))
            .await
            .is_err()
        {
            return;
        }
        self.learn_members();
        let (outlet, inlet) = outlet(2 * OUTLET_MAX);
        outlet.say(Said::Introduction(self.introduction()));
        let room = Arc::new(Semaphore::new(wire::ROOM));
        let mut is_home = false;
        let opened = WelcomedConnection { stream, input };
        let why = connection::converse(opened, inlet, &room, |said| match said {
            Said::Introduction(introduction) => {
                if !introduction.home.is_empty() {
                    if let Err(why) = self.check(&identity, Action::Member, Target::Node) {
                        let text = format!(
                            "'{}' does not take '{}' for another home: {why}",
                            self.node, introduction.node
                        );
                        tracing::warn!(target: "rm::audit", caller = %identity, "{text}");
                        let failure = wire::failure(pb::failure::Code::NotAllowed, text);
                        let response = pb::Response {
                            number: 0,
                            answer: Some(pb::response::Answer::Failure(failure)),
                        };
                        outlet.say(Said::Response(response));
                        return Ok(());
                    }
                    is_home = true;
                    self.on_introduction(&introduction, &outlet)?;
                }
                Ok(())
            }
            // Whoever is refused may have said more before it heard that.
            Said::Message(_) if !is_home => Ok(()),
            Said::Request(request) => {
                let weight = wire::weight_of(&request);
                let permit = Arc::clone(&room).try_acquire_many_owned(weight).ok();
                let reply = Responder {
                    outlet: outlet.clone(),
                    number: request.number,
                    room: permit,
                };
                if reply.room.is_none() {
                    let text =
                        "this program has too much under way at this home: wait for some of it";
                    reply.fail(pb::failure::Code::TooMany, text);
                    return Ok(());
                }
                self.on_request(&identity, request, reply);
                Ok(())
            }
            said => self.on_said_by_home(said),
        });
        let why = why.await;
        tracing::debug!(%identity, why, "connection for objects is over");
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

    fn on_said_by_home(self: &Arc<Self>, said: Said) -> Result<(), String> {
        let Said::Message(message) = said else {
            return Ok(());
        };
        let from = wire::home_in(&message.from).map_err(|error| error.to_string())?;
        let refused = wire::refusal_of(&message);
        let message = match wire::message_in(message) {
            Ok(message) => message,
            // A later version may ask for what this one cannot do: then that transaction fails, and no other.
            Err(error) => {
                let said = refused(self.id, from, &error);
                self.say_to(from, said.ok_or_else(|| error.to_string())?);
                return Ok(());
            }
        };
        match message {
            Some((to, message)) if to == self.id => {
                self.tell(HomeEvent::Input(Input::Message { from, message }));
            }
            // Of a later version; or for a home that was here once, and is gone with its disk: nobody answers for that.
            _ => {}
        }
        Ok(())
    }

    fn check(&self, who: &Identity, action: Action, target: Target<'_>) -> Result<(), Forbidden> {
        if !self.rules.has_any() || who.is_own_process() {
            return Ok(());
        }
        self.rules.present().check(who, action, target)
    }

    /// Returns whether somebody may do all that a part says, at the home of that name.
    fn check_part(&self, who: &Identity, node: &str, part: &Part) -> Result<(), String> {
        for step in &part.steps {
            let action = match step.operation.is_write() {
                true => Action::Write,
                false => Action::Read,
            };
            let is_fence = matches!(step.operation, Operation::Fence(_));
            let lock = step.key.as_bytes().strip_prefix(MARK);
            let (type_id, name) = match lock {
                // Who may take the lock may say that it has it.
                Some(lock) if is_fence => (RwLockType::ID, lock.to_vec()),
                None if !is_fence => {
                    let name = [node.as_bytes(), b":", step.key.as_bytes()].concat();
                    (OBJECT_TYPE, name)
                }
                _ => return Err("a mark of a lock is no object".into()),
            };
            let name = ResourceKey::new(&name).map_err(|error| error.to_string())?;
            let target = Target::Resource(type_id, &name);
            let allowed = self.check(who, action, target);
            allowed.map_err(|why| format!("{name} is not allowed: {why}"))?;
        }
        Ok(())
    }

    fn on_request(self: &Arc<Self>, who: &Identity, request: pb::Request, reply: Responder) {
        use pb::failure::Code;
        use pb::request::Question as In;
        let invalid = |error: wire::BadFrame| (Code::Invalid, error.to_string());
        let forbidden = |why: String| (Code::NotAllowed, why);
        let on_node = |action| {
            let checked = self.check(who, action, Target::Node);
            checked.map_err(|why| (Code::NotAllowed, format!("not allowed: {why}")))
        };
        let question = match request.question {
            Some(In::Run(run)) => match self.run_in(who, run) {
                Ok(run) => Ok(Question::Run(run)),
                Err(why) => Err(why),
            },
            Some(In::Withdraw(id)) => Ok(Question::Withdraw(wire::id_in(&id))),
            Some(In::Outcome(id)) => Ok(Question::Outcome(wire::id_in(&id))),
            Some(In::Read(keys)) => {
                let keys = keys.keys.iter().map(|key| wire::key_in(key));
                let keys = keys.collect::<Result<Vec<_>, _>>().map_err(invalid);
                keys.and_then(|keys| {
                    let step = |key: &rm_txn::Key| rm_txn::Step {
                        key: key.clone(),
                        operation: Operation::Read,
                    };
                    let part = Part {
                        steps: keys.iter().map(step).collect(),
                        label: Arc::default(),
                    };
                    self.check_part(who, &self.node, &part).map_err(forbidden)?;
                    Ok(Question::Read(keys))
                })
            }
            // Whoever may look at everything: each object by itself is not asked about.
            Some(In::Find(find)) => on_node(Action::Inspect).map(|()| Question::Find(find)),
            Some(In::Pending(_)) => on_node(Action::Inspect).map(|()| Question::Pending),
            Some(In::Settle(settlement)) => {
                on_node(Action::Operate).map(|()| Question::Settle(settlement))
            }
            None => Err((
                Code::Invalid,
                "this version of rmd does not know the question".into(),
            )),
        };
        match question {
            Ok(question) => self.tell(HomeEvent::Asked(question, reply)),
            Err((code, text)) => reply.fail(code, text),
        }
    }

    fn run_in(
        &self,
        who: &Identity,
        run: pb::Transaction,
    ) -> Result<Submission, (pb::failure::Code, String)> {
        use pb::failure::Code;
        let invalid = |error: wire::BadFrame| (Code::Invalid, error.to_string());
        if run.parts.is_empty() || run.parts.len() > wire::HOMES_MAX {
            let text = format!(
                "a transaction has objects at 1 to {} homes",
                wire::HOMES_MAX
            );
            return Err((Code::Invalid, text));
        }
        if !run.home.is_empty() && wire::home_in(&run.home).map_err(invalid)? != self.id {
            let text = format!(
                "'{}' is another home than it was: its disk was replaced",
                self.node
            );
            return Err((Code::Forgotten, text));
        }
        let mut parts = std::collections::BTreeMap::new();
        for part in run.parts {
            let body = part.part.unwrap_or_default();
            let body = wire::part_in(body).map_err(invalid)?;
            self.check_part(who, &part.node, &body)
                .map_err(|why| (Code::NotAllowed, why))?;
            if parts.insert(part.node, Arc::new(body)).is_some() {
                return Err((Code::Invalid, "a transaction names a home twice".into()));
            }
        }
        let id = wire::some_id(run.id).map_err(invalid)?;
        let now = stamp_now().as_nanos();
        if let Some(ahead) = id.stamp.checked_sub(now).map(Duration::from_nanos)
            && ahead > STAMP_AHEAD_MAX
        {
            let text = format!(
                "the clock of this client is {ahead:?} ahead of that of '{}': let NTP set them",
                self.node
            );
            return Err((Code::Invalid, text));
        }
        let within = Some(Duration::from_nanos(run.within_nanos));
        let within = within.filter(|within| !within.is_zero()).unwrap_or(WITHIN);
        Ok(Submission {
            id,
            parts,
            is_impatient: run.is_impatient,
            until: Instant::now() + within.min(WITHIN_MAX),
        })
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
