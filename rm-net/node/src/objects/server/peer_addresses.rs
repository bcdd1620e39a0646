//! The places of other homes, and the connections to them.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rm_process::Unpoisoned as _;
use rm_txn::HomeId;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use super::ObjectHome;
use super::log::HomeAddress;
use crate::objects::send_queue::{OUTLET_MAX, Outlet, outlet};
use crate::objects::wire::{self, Said, pb};
use crate::sys::backoff::Backoff;

/// A home that refuses this one is not called again for so long.
const REFUSED: Duration = Duration::from_secs(5);
/// A home that cannot be reached is called again after so long, while somebody waits for it; the pause doubles.
const AGAIN: Duration = Duration::from_millis(100);
const AGAIN_MAX: Duration = Duration::from_secs(1);

/// The homes that this one knows.
#[derive(Debug, Default)]
pub(super) struct Places {
    table: Mutex<HomeTable>,
    /// A home has introduced itself.
    arrived: Notify,
}

#[derive(Debug, Default)]
struct HomeTable {
    /// Where each home was seen last; without an address: another one has its name by now.
    seen: HashMap<HomeId, HomeAddress>,
    /// The connections that there are.
    outlets: HashMap<HomeId, Outlet>,
    /// Which home has that name now, as far as there is a connection to it.
    present: HashMap<String, HomeId>,
    /// Where each name is, as the operator or the cluster says.
    told: BTreeMap<String, String>,
    /// The homes that refuse this one, and why.
    refusals: HashMap<String, (Instant, String)>,
    /// The names that are being called, and how that went: which home answers there.
    calls: HashMap<String, watch::Receiver<Option<HomeId>>>,
}

impl Places {
    fn table(&self) -> MutexGuard<'_, HomeTable> {
        self.table.lock().unpoisoned()
    }

    pub(super) fn remember(&self, places: impl IntoIterator<Item = (HomeId, HomeAddress)>) {
        self.table().seen.extend(places);
    }

    /// Says where these nodes are.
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

    /// All names, and where they are.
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

    /// The home of that name, if there is a connection to it.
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

    /// A home introduced itself. Returns what is news for the disk.
    ///
    /// # Errors
    /// Where another one is there with the same identity: both run on copies of one data directory.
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
                "two homes are called '{}', and one of them is at {}: give each a name of its own with --name",
                place.node, place.address
            ));
        }
        let known = table.outlets.get(&home);
        let known = known.filter(|known| !known.is_closed() && !known.is_same(outlet));
        let former = table.seen.get(&home).map(|former| former.node.clone());
        if let Some(former) = former.filter(|former| known.is_some() && *former != place.node) {
            return Err(same_identity(&former, &place.node));
        }
        // The newest: what is there may be a call that ends nowhere.
        table.outlets.insert(home, outlet.clone());
        // It may have had another name before.
        table.present.retain(|_, other| *other != home);
        table.present.insert(place.node.clone(), home);
        let mut news = Vec::new();
        self.arrived.notify_waiters();
        // Whoever had the name before is gone, and is not to be looked for here.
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

/// Returns what is wrong where two homes have one identity.
pub(super) fn same_identity(one: &str, other: &str) -> String {
    format!(
        "the homes '{one}' and '{other}' run on copies of one data directory, so nobody can tell them apart: stop one of them, and start it on an empty directory"
    )
}

impl ObjectHome {
    /// Says something to another home. It may get lost.
    pub(super) fn say_to(self: &Arc<Self>, to: HomeId, said: Said) {
        if let Some(outlet) = self.put_to(to, said) {
            outlet.write();
        }
    }

    /// Queues something for another home, and returns what is to be written.
    pub(super) fn put_to(self: &Arc<Self>, to: HomeId, said: Said) -> Option<Outlet> {
        let outlet = self.outlet_to(to)?;
        // Where there is no room, it is said again later.
        outlet.put(said).then_some(outlet)
    }

    /// Says to all homes that were ever seen that this one is back: so they need not find out by asking it again.
    pub(super) fn greet(self: &Arc<Self>) {
        let known: Vec<_> = self.places.names().into_keys().collect();
        for home in known.into_iter().filter(|home| *home != self.id) {
            self.say_to(home, Said::Introduction(self.introduction()));
        }
    }

    /// The way to another home, which is called if there is no connection to it. `None`: it was never seen.
    fn outlet_to(self: &Arc<Self>, to: HomeId) -> Option<Outlet> {
        let open = |table: &HomeTable| {
            let outlet = table.outlets.get(&to);
            outlet.filter(|outlet| !outlet.is_closed()).cloned()
        };
        if let Some(outlet) = open(&self.places.table()) {
            return Some(outlet);
        }
        // It may be a member that has another address by now.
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

    /// Sees to it that there is a connection to each home of these names: calls those that have none, until `deadline`.
    ///
    /// # Errors
    /// With the name that cannot be reached, or is known to nobody.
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
                    "no other home is".into()
                } else {
                    known.join(", ")
                };
                return Err(format!(
                    "the home '{node}' is not known to '{}': name it with --homes {node}=HOST:PORT (known: {known})",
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
                        "at {address} is the home '{other}', and not '{node}'"
                    ));
                }
                Ok(Err(_)) if Instant::now() + AGAIN < deadline => {
                    let pause = backoff.next_exact_pause();
                    let _ = timeout_at(deadline.min(Instant::now() + pause), arrived).await;
                }
                _ => return Err(format!("the home '{node}' at {address} cannot be reached")),
            }
        }
    }

    /// Calls that name, unless somebody else does already: of many who want it one calls.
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
            // Where nobody answered.
            end();
        });
        told
    }

    /// Returns what this home says of itself, and of others.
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
