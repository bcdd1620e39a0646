//! A simulated cluster coordinator: a linearizable store behind an unreliable network.
//!
//! [`Store`] applies transactions atomically. [`Coordinator`] adds a network in front of the store.
//! Requests, responses and store updates can be delayed, be lost, or arrive long after the sender
//! has timed out. Updates arrive in order, but they may stop until the client reconnects. During an
//! outage, no requests are processed.
//!
//! All times are on the simulator's global clock, not on a node's local clock. Events for a client
//! are returned as a [`Delivery`]. The simulator must delay a delivery while the client is paused.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_protocol::coordination::{
    Answer, CONFIRMATION_LIMIT, Change, Compare, Key, RecordKey, Snapshot, Stored, Transaction,
};

/// An in-memory key-value store with revisions and conditional transactions.
#[derive(Clone, Debug, Default)]
pub struct Store {
    now: Snapshot,
}

impl Store {
    /// Creates an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the current contents of the store.
    #[must_use]
    pub const fn snapshot(&self) -> &Snapshot {
        &self.now
    }

    /// Applies all changes of the transaction atomically, or none of them if a comparison fails.
    pub fn commit(&mut self, transaction: &Transaction) -> Answer {
        if !transaction.compares.iter().all(|it| self.holds(it)) {
            return Answer::Refused;
        }
        let revision = self.now.revision + 1;
        self.now.revision = revision;
        for change in &transaction.changes {
            self.change(revision, change);
        }
        Answer::Done { revision }
    }

    /// Deletes a record without a client request, simulating the cluster coordinator's own cleanup.
    pub fn clean_up(&mut self, key: &RecordKey) {
        if self.now.records.remove(key).is_some() {
            self.now.revision += 1;
        }
    }

    /// Records an operator's confirmation that all unreachable members have stopped.
    pub const fn confirm_stopped(&mut self) {
        self.now.revision += 1;
        self.now.confirmed_stopped = Some(self.now.revision);
        self.now.confirmed_for = CONFIRMATION_LIMIT;
    }

    /// Makes the age of the confirmation unknown, as a restart of the coordinator does.
    pub const fn forget_confirmation_age(&mut self) {
        self.now.confirmed_for = Duration::ZERO;
    }

    /// Discards all data and resets the revision counter.
    pub fn lose_all(&mut self) {
        self.now = Snapshot::default();
    }

    fn holds(&self, compare: &Compare) -> bool {
        match compare {
            Compare::Absent(key) => self.revisions(key).is_none(),
            Compare::Created(key, revision) => {
                self.revisions(key).map(|(created, _)| created) == Some(*revision)
            }
            Compare::Modified(key, revision) => {
                self.revisions(key).map(|(_, modified)| modified) == Some(*revision)
            }
        }
    }

    /// Returns the revisions at which the key was created and last modified.
    fn revisions(&self, key: &Key) -> Option<(u64, u64)> {
        match key {
            Key::View => self.now.view.as_ref().map(|it| (it.created, it.modified)),
            Key::Record(key) => {
                let stored = self.now.records.get(key);
                stored.map(|it| (it.created, it.modified))
            }
        }
    }

    fn change(&mut self, revision: u64, change: &Change) {
        match change {
            Change::Delete(key) => {
                self.now.records.remove(key);
            }
            Change::PutRecord(key, record) => {
                let known = self.now.records.get(key).map(|stored| stored.created);
                let stored = Stored {
                    created: known.unwrap_or(revision),
                    modified: revision,
                    value: record.clone(),
                };
                self.now.records.insert(key.clone(), stored);
            }
            Change::PutView(view) => {
                let known = self.now.view.as_ref().map(|stored| stored.created);
                self.now.view = Some(Stored {
                    created: known.unwrap_or(revision),
                    modified: revision,
                    value: view.clone(),
                });
            }
        }
    }
}

/// The latency and loss parameters of a simulated network.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_structs, reason = "constructed by tests")]
pub struct Network {
    /// Maximum delay of a normal message.
    pub delay: Duration,
    /// Maximum delay of a slow message.
    pub delay_rare: Duration,
    /// Percentage of messages that are slow.
    pub rare_percent: u32,
    /// Percentage of messages that are lost.
    pub lost_percent: u32,
    /// The timeout after which a client considers its request lost.
    pub patience: Duration,
}

/// An event delivered from the coordinator to a client.
#[derive(Clone, Debug)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a simulator must handle every variant"
)]
pub enum Delivery<T> {
    /// The outcome of the client request identified by the ticket `T`. Delivered once per request.
    Answer(T, Answer),
    /// The connection was established.
    Connected,
    /// The connection was lost.
    Disconnected,
    /// The current contents of the store.
    Store(Snapshot),
}

#[derive(Clone, Debug)]
enum Transit<T> {
    Request(u64, usize, Transaction),
    Answer(u64, usize, Answer),
    Deliver(usize, u32, Delivery<T>),
    Connect(usize),
}

/// The state of a client's connection to the coordinator.
#[derive(Clone, Debug, Default)]
struct Client {
    is_connected: bool,
    /// A counter that identifies the current connection. Store updates sent on an earlier
    /// connection are dropped.
    connection: u32,
    /// The arrival time of the most recent store update sent to the client. Later updates must not
    /// arrive before this time.
    news_until: Time,
}

/// A store behind a simulated network. `T` is the ticket type that identifies a client's requests.
#[derive(Debug)]
pub struct Coordinator<T> {
    store: Store,
    network: Network,
    random: Random,
    is_out: bool,
    write_delay: Duration,
    clients: Vec<Client>,
    transits: BTreeMap<(Time, u64), Transit<T>>,
    tickets: BTreeMap<u64, T>,
    counter: u64,
    cut: BTreeSet<usize>,
}

impl<T: Clone> Coordinator<T> {
    /// Creates a coordinator for `clients` clients, all initially disconnected.
    #[must_use]
    pub fn new(clients: usize, network: Network, random: Random) -> Self {
        Self {
            store: Store::new(),
            network,
            random,
            is_out: false,
            write_delay: Duration::ZERO,
            clients: vec![Client::default(); clients],
            transits: BTreeMap::new(),
            tickets: BTreeMap::new(),
            counter: 0,
            cut: BTreeSet::new(),
        }
    }

    /// Returns the underlying store.
    #[must_use]
    pub const fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the store for direct modification. Call [`news`](Self::news) afterwards to notify
    /// the clients.
    pub const fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Replaces the network parameters for future messages.
    pub const fn set_network(&mut self, network: Network) {
        self.network = network;
    }

    /// Makes every future transaction take `delay` longer, as a slow disk does.
    pub const fn set_write_delay(&mut self, delay: Duration) {
        self.write_delay = delay;
    }

    /// Returns the time of the next event, if any.
    #[must_use]
    pub fn next_at(&self) -> Option<Time> {
        self.transits.first_key_value().map(|(&(at, _), _)| at)
    }

    /// Starts connecting a client. The client is notified when the connection is established.
    pub fn connect(&mut self, now: Time, client: usize) {
        let at = now.after(self.delay());
        self.send(at, Transit::Connect(client));
    }

    /// Breaks a client's connection. The client is notified, and receives no store updates until it
    /// reconnects.
    pub fn disconnect(&mut self, now: Time, client: usize) {
        let Some(known) = self.clients.get_mut(client) else {
            return;
        };
        if known.is_connected {
            known.is_connected = false;
            known.connection += 1;
            let connection = known.connection;
            let at = now.after(self.delay());
            self.send(
                at,
                Transit::Deliver(client, connection, Delivery::Disconnected),
            );
        }
    }

    /// Removes a client that has terminated. Its pending responses, updates and connection attempts
    /// are dropped, but its requests in flight may still arrive.
    pub fn forget(&mut self, client: usize) {
        if let Some(known) = self.clients.get_mut(client) {
            known.is_connected = false;
            known.connection += 1;
        }
        let of_client = |transit: &Transit<T>| matches!(transit, Transit::Answer(_, it, _) | Transit::Connect(it) if *it == client);
        self.transits.retain(|_, transit| !of_client(transit));
    }

    /// Partitions a client from the coordinator without notifying either side.
    pub fn cut(&mut self, client: usize) {
        self.cut.insert(client);
    }

    /// Heals a client's partition. Lost messages are not resent. The client's connection breaks,
    /// because it may have missed updates.
    pub fn repair(&mut self, now: Time, client: usize) {
        if self.cut.remove(&client) {
            self.disconnect(now, client);
        }
    }

    /// Returns `true` if a client is partitioned from the coordinator.
    #[must_use]
    pub fn is_cut(&self, client: usize) -> bool {
        self.cut.contains(&client)
    }

    /// Returns `true` during an outage, and while messages are lost.
    #[must_use]
    pub const fn is_impaired(&self) -> bool {
        self.is_out || self.network.lost_percent > 0
    }

    /// Starts an outage, during which the coordinator processes no requests.
    pub const fn begin_outage(&mut self) {
        self.is_out = true;
    }

    /// Ends the outage.
    pub const fn end_outage(&mut self) {
        self.is_out = false;
    }

    /// Sends a request from a client. The client receives an outcome no later than the request
    /// timeout.
    pub fn submit(&mut self, now: Time, client: usize, ticket: T, transaction: Transaction) {
        self.counter += 1;
        let id = self.counter;
        self.tickets.insert(id, ticket);
        let given_up = now.after(self.network.patience);
        self.send(given_up, Transit::Answer(id, client, Answer::Unknown));
        if !self.is_lost() {
            let at = now.after(self.delay() + self.write_delay);
            self.send(at, Transit::Request(id, client, transaction));
        }
    }

    /// Processes the next event. Returns the client and the delivery, if the event produces one.
    pub fn step(&mut self) -> Option<(usize, Delivery<T>)> {
        let ((now, _), transit) = self.transits.pop_first()?;
        match transit {
            Transit::Request(id, client, transaction) => {
                if !self.is_out && !self.cut.contains(&client) {
                    let answer = self.store.commit(&transaction);
                    if matches!(answer, Answer::Done { .. }) {
                        self.news(now);
                    }
                    if !self.is_lost() {
                        let at = now.after(self.delay());
                        self.send(at, Transit::Answer(id, client, answer));
                    }
                }
                None
            }
            Transit::Answer(id, client, answer) => {
                if self.cut.contains(&client) && answer != Answer::Unknown {
                    return None;
                }
                let ticket = self.tickets.remove(&id)?;
                Some((client, Delivery::Answer(ticket, answer)))
            }
            Transit::Deliver(client, connection, delivery) => {
                let is_news = matches!(delivery, Delivery::Store(_));
                let is_late = self.clients[client].connection != connection;
                let is_cut = is_news && self.cut.contains(&client);
                (!is_late && !is_cut).then_some((client, delivery))
            }
            Transit::Connect(client) => {
                if self.is_out || self.cut.contains(&client) {
                    // Retry until the connection succeeds.
                    self.connect(now.after(self.network.patience), client);
                    return None;
                }
                if self.clients[client].is_connected {
                    return None;
                }
                self.clients[client].is_connected = true;
                self.clients[client].connection += 1;
                self.clients[client].news_until = now;
                self.deliver_changes(now, client);
                Some((client, Delivery::Connected))
            }
        }
    }

    /// Sends the current contents of the store to all connected clients.
    pub fn news(&mut self, now: Time) {
        for client in 0..self.clients.len() {
            if self.clients[client].is_connected {
                self.deliver_changes(now, client);
            }
        }
    }

    fn deliver_changes(&mut self, now: Time, client: usize) {
        let at = now.after(self.delay());
        let known = &mut self.clients[client];
        known.news_until = known.news_until.max(at);
        let (at, connection) = (known.news_until, known.connection);
        let snapshot = self.store.snapshot().clone();
        self.send(
            at,
            Transit::Deliver(client, connection, Delivery::Store(snapshot)),
        );
    }

    fn send(&mut self, at: Time, transit: Transit<T>) {
        self.counter += 1;
        self.transits.insert((at, self.counter), transit);
    }

    fn delay(&mut self) -> Duration {
        let is_rare = self.random.percent(self.network.rare_percent);
        let most = if is_rare {
            self.network.delay_rare
        } else {
            self.network.delay
        };
        let nanos = u64::try_from(most.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.random.below(nanos.saturating_add(1)))
    }

    const fn is_lost(&mut self) -> bool {
        self.random.percent(self.network.lost_percent)
    }
}
