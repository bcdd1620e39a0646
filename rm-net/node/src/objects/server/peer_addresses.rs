//! The addresses of other object servers, and the connections to them.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rm_process::Unpoisoned as _;
use rm_txn::HomeId;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use super::ObjectHome;
use super::database::HomeAddress;
use crate::objects::send_queue::{OUTLET_MAX, Outlet, outlet};
use crate::objects::wire::{self, Said, pb};
use crate::sys::backoff::Backoff;

/// How long to wait before reconnecting to an object server after a connection was refused.
const REFUSED: Duration = Duration::from_secs(5);
/// The initial delay before reconnecting to an unreachable object server that a transaction is
/// waiting for. The delay doubles after each retry.
const AGAIN: Duration = Duration::from_millis(100);
const AGAIN_MAX: Duration = Duration::from_secs(1);

/// The object servers that this server knows.
#[derive(Debug, Default)]
pub(super) struct Places {
    table: Mutex<HomeTable>,
    /// Notified when an object server introduces itself.
    arrived: Notify,
}

#[derive(Debug, Default)]
struct HomeTable {
    /// The last known address of each object server. An empty address means that another server has
    /// taken over its name.
    seen: HashMap<HomeId, HomeAddress>,
    /// The send queue of the connection to each object server.
    outlets: HashMap<HomeId, Outlet>,
    /// The identity of the connected object server that currently has each name.
    present: HashMap<String, HomeId>,
    /// The address of each server name, from the configuration or the cluster view.
    told: BTreeMap<String, String>,
    /// The time and reason of the last refused connection to each server.
    refusals: HashMap<String, (Instant, String)>,
    /// The connection attempts in progress, by server name. Each receiver yields the identity of
    /// the server that responded.
    calls: HashMap<String, watch::Receiver<Option<HomeId>>>,
}

impl Places {
    fn table(&self) -> MutexGuard<'_, HomeTable> {
        self.table.lock().unpoisoned()
    }

    pub(super) fn remember(&self, places: impl IntoIterator<Item = (HomeId, HomeAddress)>) {
        self.table().seen.extend(places);
    }

    /// Records the addresses of `nodes` from the configuration or the cluster view.
    pub(super) fn tell(&self, nodes: impl IntoIterator<Item = (String, String)>) {
        self.table().told.extend(nodes);
    }

    /// Removes all records of a server. Returns `true` if there were any.
    pub(super) fn forget(&self, node: &str) -> bool {
        let mut table = self.table();
        let seen = table.seen.extract_if(|_, place| place.node == node);
        let seen: Vec<_> = seen.map(|(home, _)| home).collect();
        table.outlets.retain(|home, _| !seen.contains(home));
        table.present.remove(node);
        table.refusals.remove(node);
        table.told.remove(node).is_some() || !seen.is_empty()
    }

    /// Returns all known server names with their addresses.
    pub(super) fn all(&self) -> BTreeMap<String, String> {
        let table = self.table();
        let seen = table.seen.values();
        let seen = seen.filter(|place| !place.address.is_empty());
        let seen = seen.map(|place| (place.node.clone(), place.address.clone()));
        let mut all: BTreeMap<_, _> = seen.collect();
        all.extend(table.told.clone());
        all
    }

    fn address_of(&self, node: &str) -> Option<String> {
        let table = self.table();
        let seen = || {
            let mut seen = table.seen.values();
            let seen = seen.find(|place| place.node == node && !place.address.is_empty());
            seen.map(|place| &place.address)
        };
        table.told.get(node).or_else(seen).cloned()
    }

    pub(super) fn name_of(&self, home: HomeId) -> Option<String> {
        let table = self.table();
        table.seen.get(&home).map(|place| place.node.clone())
    }

    pub(super) fn names(&self) -> BTreeMap<HomeId, String> {
        let table = self.table();
        let seen = table.seen.iter();
        seen.map(|(home, place)| (*home, place.node.clone()))
            .collect()
    }

    /// Returns the identity of the object server `node` if there is an open connection to it.
    pub(super) fn present(&self, node: &str) -> Option<HomeId> {
        let table = self.table();
        let home = table.present.get(node)?;
        let is_open = table
            .outlets
            .get(home)
            .is_some_and(|outlet| !outlet.is_closed());
        is_open.then_some(*home)
    }

    /// Records that the rules of either side forbid a connection to `node`.
    pub(super) fn note_refusal(&self, node: String, why: String) {
        let mut table = self.table();
        table.present.remove(&node);
        table.refusals.insert(node, (Instant::now(), why));
    }

    /// Records the introduction of an object server. Returns the address records that changed and
    /// must be saved.
    ///
    /// # Errors
    ///
    /// Fails if another connected server has the same name or the same identity. Servers share an
    /// identity if they run on copies of one data directory.
    pub(super) fn introduce(
        &self,
        home: HomeId,
        place: HomeAddress,
        outlet: &Outlet,
    ) -> Result<Vec<(HomeId, HomeAddress)>, String> {
        let mut table = self.table();
        let rival = table
            .present
            .get(&place.node)
            .filter(|rival| **rival != home);
        let rival = rival.and_then(|rival| table.outlets.get(rival));
        if rival.is_some_and(|rival| !rival.is_closed()) {
            return Err(format!(
                "two object servers are named '{}', and one of them is at {}: give each a \
                 unique name with --name",
                place.node, place.address
            ));
        }
        let known = table.outlets.get(&home);
        let known = known.filter(|known| !known.is_closed() && !known.is_same(outlet));
        let former = table.seen.get(&home).map(|former| former.node.clone());
        if let Some(former) = former.filter(|former| known.is_some() && *former != place.node) {
            return Err(same_identity(&former, &place.node));
        }
        // Prefer the newest connection, because the existing entry may be an attempt that never
        // connects.
        table.outlets.insert(home, outlet.clone());
        // The server may have had a different name before.
        table.present.retain(|_, other| *other != home);
        table.present.insert(place.node.clone(), home);
        let mut news = Vec::new();
        self.arrived.notify_waiters();
        // The server that had this name before is gone, so stop dialing its address.
        for (former, known) in &mut table.seen {
            if *former != home && known.node == place.node && !known.address.is_empty() {
                known.address.clear();
                news.push((*former, known.clone()));
            }
        }
        if table.seen.insert(home, place.clone()) != Some(place.clone()) {
            news.push((home, place));
        }
        Ok(news)
    }
}

/// Returns the error message for two object servers that have the same identity.
pub(super) fn same_identity(one: &str, other: &str) -> String {
    format!(
        "the object servers '{one}' and '{other}' run on copies of one data directory and \
         cannot be told apart: stop one of them, and start it on an empty directory"
    )
}

impl ObjectHome {
    /// Sends a message to another object server. Delivery is not guaranteed.
    pub(super) fn say_to(self: &Arc<Self>, to: HomeId, said: Said) {
        if let Some(outlet) = self.put_to(to, said) {
            outlet.write();
        }
    }

    /// Queues a message for another object server, and returns the send queue that the caller must
    /// flush.
    pub(super) fn put_to(self: &Arc<Self>, to: HomeId, said: Said) -> Option<Outlet> {
        let outlet = self.outlet_to(to)?;
        // If the queue is full, the message is resent later.
        outlet.put(said).then_some(outlet)
    }

    /// Announces to all previously seen object servers that this server is back, so that they need
    /// not wait for their next retry.
    pub(super) fn greet(self: &Arc<Self>) {
        let known: Vec<_> = self.places.names().into_keys().collect();
        for home in known.into_iter().filter(|home| *home != self.id) {
            self.say_to(home, Said::Introduction(self.introduction()));
        }
    }

    /// Returns the send queue for another object server, and dials the server if there is no
    /// connection. Returns `None` if its address is unknown.
    fn outlet_to(self: &Arc<Self>, to: HomeId) -> Option<Outlet> {
        let open = |table: &HomeTable| {
            let outlet = table.outlets.get(&to);
            outlet.filter(|outlet| !outlet.is_closed()).cloned()
        };
        if let Some(outlet) = open(&self.places.table()) {
            return Some(outlet);
        }
        // The server may be a cluster member whose address has changed.
        self.learn_members();
        let mut table = self.places.table();
        if let Some(outlet) = open(&table) {
            return Some(outlet);
        }
        let place = table.seen.get(&to)?.clone();
        if place.address.is_empty() {
            return None;
        }
        let (outlet, inlet) = outlet(OUTLET_MAX);
        table.outlets.insert(to, outlet.clone());
        let address = table
            .told
            .get(&place.node)
            .cloned()
            .unwrap_or(place.address);
        drop(table);
        let (home, ends) = (Arc::clone(self), (outlet.clone(), inlet));
        self.executor.spawn(async move {
            home.call(&address, ends, |home| home == to).await;
        });
        Some(outlet)
    }

    /// Ensures that there is a connection to each server in `nodes`, dialing them as needed until
    /// `deadline`.
    ///
    /// # Errors
    ///
    /// Returns a message that names the server that is unknown, unreachable or refused.
    pub(super) async fn reach(
        self: &Arc<Self>,
        nodes: Vec<String>,
        deadline: Instant,
    ) -> Result<(), String> {
        for node in nodes {
            self.reach_one(&node, deadline).await?;
        }
        Ok(())
    }

    async fn reach_one(self: &Arc<Self>, node: &str, deadline: Instant) -> Result<(), String> {
        let mut backoff = Backoff::new(AGAIN, AGAIN_MAX);
        loop {
            let arrived = self.places.arrived.notified();
            if self.places.present(node).is_some() {
                return Ok(());
            }
            if let Some((at, why)) = self.places.table().refusals.get(node)
                && at.elapsed() < REFUSED
            {
                return Err(why.clone());
            }
            self.learn_members();
            let Some(address) = self.places.address_of(node) else {
                let known: Vec<_> = self.places.all().into_keys().collect();
                let known = if known.is_empty() {
                    "none".into()
                } else {
                    known.join(", ")
                };
                return Err(format!(
                    "the object server '{node}' is not known to '{}': add it with --homes \
                     {node}=HOST:PORT (known: {known})",
                    self.node
                ));
            };
            let mut called = self.call_once(node, &address);
            let answered = timeout_at(deadline, called.wait_for(Option::is_some)).await;
            match answered.map(|answered| answered.map(|home| *home)) {
                Ok(Ok(Some(home))) if self.places.name_of(home).as_deref() == Some(node) => {
                    return Ok(());
                }
                Ok(Ok(Some(home))) => {
                    let other = self.places.name_of(home).unwrap_or_default();
                    return Err(format!(
                        "the object server at {address} is '{other}', not '{node}'"
                    ));
                }
                Ok(Err(_)) if Instant::now() + AGAIN < deadline => {
                    let pause = backoff.next_exact_pause();
                    let _ = timeout_at(deadline.min(Instant::now() + pause), arrived).await;
                }
                _ => {
                    return Err(format!(
                        "the object server '{node}' at {address} cannot be reached"
                    ));
                }
            }
        }
    }

    /// Dials the server `node`, unless an attempt is already in progress. Concurrent callers share
    /// one attempt.
    pub(super) fn call_once(
        self: &Arc<Self>,
        node: &str,
        address: &str,
    ) -> watch::Receiver<Option<HomeId>> {
        let (tell, told) = watch::channel(None);
        match self.places.table().calls.entry(node.into()) {
            Entry::Occupied(known) => return known.get().clone(),
            Entry::Vacant(place) => drop(place.insert(told.clone())),
        }
        let (home, node, address) = (Arc::clone(self), node.to_owned(), address.to_owned());
        self.executor.spawn(async move {
            let end = || drop(home.places.table().calls.remove(&node));
            let ends = outlet(OUTLET_MAX);
            home.call(&address, ends, |home| {
                end();
                tell.send_replace(Some(home));
                true
            })
            .await;
            // Also remove the entry if the server never responded.
            end();
        });
        told
    }

    /// Returns this server's introduction, which describes the server and its known peers.
    pub(super) fn introduction(&self) -> pb::Introduction {
        let places = self.places.all().into_iter();
        let (generation, owners) = self.owners.announce();
        pb::Introduction {
            generation: Some(generation),
            owners,
            confirms: true,
            home: wire::home_out(self.id),
            node: self.node.clone(),
            address: self.address.clone(),
            places: places
                .map(|(node, address)| pb::Place { node, address })
                .collect(),
        }
    }
}
