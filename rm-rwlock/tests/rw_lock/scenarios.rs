//! The basic scenarios: a request on one node, against each state of the lock on another node.

use rm_core::testing::trial::{Deployment, Trial};
use rm_rwlock::{RwLock, RwLockType};

use crate::common::{Step, step};

/// A server and two clients on a simulated network.
struct Network(Deployment);

impl Network {
    /// Returns the network, and each client's handle to the same lock.
    fn new() -> (Self, [RwLock; 2]) {
        let mut deployment = Deployment::new(&Trial::new(RwLockType::default()));
        let locks = ["here", "there"].map(|node| RwLock::new(&deployment.connect(node), "x"));
        (Self(deployment), locks)
    }

    /// Submits a request that the cache cannot serve, and delivers all messages.
    fn submit<R: IntoFuture>(&mut self, request: R) -> Step<R::IntoFuture> {
        self.0.tick();
        let mut request = step(request);
        assert!(request.is_pending());
        self.0.settle();
        request
    }

    /// Drops a guard, and delivers all messages.
    fn release<G>(&mut self, guard: G) {
        drop(guard);
        self.0.settle();
    }
}

#[test]
fn read_of_a_free_lock_is_granted() {
    let (mut network, [here, _]) = Network::new();
    assert!(network.submit(here.read()).ready().is_ok());
}

#[test]
fn read_of_a_read_locked_lock_is_granted() {
    let (mut network, [here, there]) = Network::new();
    let holder = network.submit(there.read()).ready().expect("free");

    assert!(network.submit(here.read()).ready().is_ok());
    assert!(holder.is_valid());
}

#[test]
fn read_of_a_write_locked_lock_waits() {
    let (mut network, [here, there]) = Network::new();
    let holder = network.submit(there.write()).ready().expect("free");

    let mut reader = network.submit(here.read());
    assert!(reader.is_pending());

    network.release(holder);
    assert!(reader.ready().is_ok());
}

#[test]
fn write_of_a_free_lock_is_granted() {
    let (mut network, [here, _]) = Network::new();
    assert!(network.submit(here.write()).ready().is_ok());
}

#[test]
fn write_of_a_read_locked_lock_waits() {
    let (mut network, [here, there]) = Network::new();
    let holder = network.submit(there.read()).ready().expect("free");

    let mut writer = network.submit(here.write());
    assert!(writer.is_pending());

    network.release(holder);
    assert!(writer.ready().is_ok());
}

#[test]
fn write_of_a_write_locked_lock_waits() {
    let (mut network, [here, there]) = Network::new();
    let holder = network.submit(there.write()).ready().expect("free");

    let mut writer = network.submit(here.write());
    assert!(writer.is_pending());

    network.release(holder);
    assert!(writer.ready().is_ok());
}

#[test]
fn readers_cannot_starve_a_writer() {
    let (mut network, [here, there]) = Network::new();
    let holder = network.submit(there.read()).ready().expect("free");
    let mut writer = network.submit(here.write());

    // The writer's barrier pin stops this reader, which could otherwise share the lock.
    let mut later_reader = network.submit(there.read());
    network.release(holder);
    let writer = writer.ready().expect("the writer is next");
    assert!(later_reader.is_pending());

    network.release(writer);
    assert!(later_reader.ready().is_ok());
}
