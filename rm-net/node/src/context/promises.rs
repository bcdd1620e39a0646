//! The locks that a proxy has promised to callers without a session. See [`ProxyLease`].
//!
//! An ordinary client returns revoked credit immediately, because its holders check their guards. A
//! proxy's callers cannot. While a resource has a [`Promise`], the proxy therefore defers a `Revoke`
//! and all later messages about that resource. To the creditor, this is an ordinary network delay.
//!
//! [`ProxyLease`]: rm_protocol::session::ProxyLease

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fmt, io};

use rm_core::driver::Driver;
use rm_core::id::{PeerId, ResourceKey, TypeId};
use rm_core::item::Item;
use rm_core::message::Message;
use rm_core::runtime::{Domain, WeakDomain};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use tokio::sync::{Notify, watch};

use crate::sys::executor::Executor;
use crate::transport::Stream;

const LOG_TARGET: &str = "rm_net::promises";

/// The state of a client that holds locks for others.
pub(crate) struct Proxy {
    /// Opens a connection to the relay in this process.
    pub(crate) connect: Box<dyn Fn() -> io::Result<Stream> + Send + Sync>,
    /// The executor of that relay. Sharing it saves a thread wakeup for each grant.
    pub(crate) executor: Executor,
    /// The domain of that relay.
    relay: WeakDomain,
    resources: Mutex<HashMap<(TypeId, ResourceKey), PromisedResource>>,
    /// Notified when a resource's last promise ends.
    ended: Notify,
}

#[derive(Default)]
struct PromisedResource {
    promises: usize,
    /// The reason for a deferred revocation.
    revocation: watch::Sender<Option<Arc<str>>>,
    deferred: Vec<(PeerId, Item)>,
}

/// A promise that the proxy keeps a resource's credit for as long as its lease allows. Check the
/// guard after you make the promise, and drop the promise before the guard.
pub struct Promise {
    proxy: Arc<Proxy>,
    domain: Domain,
    resource: (TypeId, ResourceKey),
    revocation: watch::Receiver<Option<Arc<str>>>,
}

impl Proxy {
    pub(crate) fn new(
        relay: &Domain,
        executor: Executor,
        connect: impl Fn() -> io::Result<Stream> + Send + Sync + 'static,
    ) -> Self {
        Self {
            relay: relay.downgrade(),
            executor,
            connect: Box::new(connect),
            resources: Mutex::default(),
            ended: Notify::new(),
        }
    }

    fn resources(&self) -> MutexGuard<'_, HashMap<(TypeId, ResourceKey), PromisedResource>> {
        self.resources.lock().unpoisoned()
    }

    pub(crate) fn promise(
        self: &Arc<Self>,
        domain: &Domain,
        resource: (TypeId, ResourceKey),
    ) -> Promise {
        let mut resources = self.resources();
        let promised = resources.entry(resource.clone()).or_default();
        promised.promises += 1;
        Promise {
            proxy: Arc::clone(self),
            domain: domain.clone(),
            resource,
            revocation: promised.revocation.subscribe(),
        }
    }

    /// Delivers or defers a message. The mutex stays locked, so that a new promise finds either the
    /// revocation or a lost guard.
    pub(crate) fn deliver(&self, domain: &Domain, from: PeerId, item: Item) -> Result<(), String> {
        let mut resources = self.resources();
        if let Some(promised) = resources.get_mut(&(item.type_id, item.key.clone())) {
            if let Message::Revoke { reason, .. } = &item.message {
                promised.revocation.send_replace(Some(Arc::clone(reason)));
            }
            if promised.revocation.borrow().is_some() {
                promised.deferred.push((from, item));
                return Ok(());
            }
        }
        Driver::of(domain)
            .deliver(from, item)
            .map_err(|why| why.to_string())
    }

    /// Returns the deferred messages, for a successor.
    pub(crate) fn deferred(&self) -> Vec<Item> {
        let resources = self.resources();
        let deferred = resources.values().flat_map(|promised| &promised.deferred);
        deferred.map(|(_, item)| item.clone()).collect()
    }

    /// Discards the deferred messages of a session that has terminated.
    pub(crate) fn on_session_end(&self) {
        self.resources()
            .values_mut()
            .for_each(|it| it.deferred.clear());
    }

    /// Waits until no promise is left.
    pub(crate) async fn all_ended(&self) {
        loop {
            let ended = self.ended.notified();
            if self.resources().is_empty() {
                return;
            }
            ended.await;
        }
    }
}

impl Promise {
    /// Returns the time until which the relay's own lease covers the resource, or `None` if the
    /// relay has lost the credit. The proxy's guard does not reflect this limit. Check the guard
    /// after this call.
    #[must_use]
    pub fn backed_until(&self) -> Option<Time> {
        let (type_id, key) = &self.resource;
        let Some(loan) = Driver::of(&self.domain).borrowed_loan(*type_id, key) else {
            // Either the guard is lost, or its mode needs no credit.
            return Some(Time::MAX);
        };

        // The relay may already have replaced a lost loan, so the IDs must match.
        Driver::of(&self.proxy.relay.upgrade()?).lent_until(*type_id, key, loan)
    }

    /// Returns the operator and the reason if the lock has been revoked. The caller must then get no
    /// further validity.
    #[must_use]
    pub fn revocation(&self) -> Option<Arc<str>> {
        self.revocation.borrow().clone()
    }

    /// Returns a future that completes when the lock is revoked, or when its last promise has ended.
    pub fn revoked(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut revocation = self.revocation.clone();
        async move { drop(revocation.wait_for(Option::is_some).await) }
    }

    /// Ends the promise. The future completes when the resource's other promises have ended too.
    pub fn end(self) -> impl Future<Output = ()> + Send + use<> {
        let mut revocation = self.revocation.clone();
        drop(self);
        async move { drop(revocation.wait_for(|_| false).await) }
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        let mut resources = self.proxy.resources();
        let Entry::Occupied(mut promised) = resources.entry(self.resource.clone()) else {
            return;
        };
        promised.get_mut().promises -= 1;
        if promised.get().promises > 0 {
            return;
        }
        for (from, item) in promised.remove().deferred {
            if let Err(why) = Driver::of(&self.domain).deliver(from, item) {
                tracing::error!(target: LOG_TARGET, %why, "a deferred message is invalid");
            }
        }
        self.proxy.ended.notify_waiters();
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}

impl fmt::Debug for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Promise").field(&self.resource).finish()
    }
}
