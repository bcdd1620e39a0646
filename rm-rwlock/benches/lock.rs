//! Times an acquire and its release, for a client's cached lock and for tokio's lock.
//!
//! ```text
//! cargo bench
//! ```
//!
//! Cargo builds this target with the test hooks of `rm-core`, which applications do not have.
//! `cargo xtask bench network` measures without them.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use divan::Bencher;
use rm_core::runtime::block_on;
use rm_net::{Client, Node};
use rm_rwlock::RwLock;
use tokio::runtime::Runtime;

/// The number of operations in a sample, which must be long enough for two threads to overlap.
const SAMPLE_SIZE: u32 = 20_000;

fn main() {
    divan::main();
}

/// Calls `bench` with a lock whose credit a client has borrowed from a server on loopback.
fn with_cached_lock(bench: impl FnOnce(RwLock)) {
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = Runtime::new().expect("a runtime");
    let builder = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = runtime.block_on(builder.start()).expect("started");
    let address = server.local_addr().expect("listening").to_string();
    let client = block_on(Client::connect(&address)).expect("connected");

    let lock = client.rw_lock("bench");
    drop(block_on(lock.write().into_future()).expect("granted"));
    bench(lock);

    block_on(client.close());
    runtime.block_on(server.stop());
}

/// Polls a request until it is complete. An executor would cost as much as the request itself.
fn spin<R: IntoFuture>(request: R) -> R::Output {
    let mut request = pin!(request.into_future());
    let mut context = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(output) = request.as_mut().poll(&mut context) {
            return output;
        }
    }
}

#[divan::bench(threads = [1, 2], sample_size = SAMPLE_SIZE)]
fn read(bencher: Bencher<'_, '_>) {
    with_cached_lock(|lock| bencher.bench(|| drop(spin(lock.read()).expect("granted"))));
}

#[divan::bench(threads = [1, 2], sample_size = SAMPLE_SIZE)]
fn read_tokio(bencher: Bencher<'_, '_>) {
    let lock = tokio::sync::RwLock::new(());
    bencher.bench(|| drop(spin(lock.read())));
}

#[divan::bench(sample_size = SAMPLE_SIZE)]
fn read_with_label(bencher: Bencher<'_, '_>) {
    with_cached_lock(|lock| {
        bencher.bench(|| drop(spin(lock.read().label("report")).expect("granted")));
    });
}

#[divan::bench(sample_size = SAMPLE_SIZE)]
fn write(bencher: Bencher<'_, '_>) {
    with_cached_lock(|lock| bencher.bench(|| drop(spin(lock.write()).expect("granted"))));
}

#[divan::bench(sample_size = SAMPLE_SIZE)]
fn write_tokio(bencher: Bencher<'_, '_>) {
    let lock = tokio::sync::RwLock::new(());
    bencher.bench(|| drop(spin(lock.write())));
}

#[divan::bench(sample_size = SAMPLE_SIZE)]
fn upgrade(bencher: Bencher<'_, '_>) {
    with_cached_lock(|lock| {
        bencher.bench(|| {
            let reader = spin(lock.upgradable_read()).expect("granted");
            drop(spin(reader.upgrade()).expect("no other holder exists"));
        });
    });
}
