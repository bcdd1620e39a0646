//! Packets are delivered once and in order, a reader always remains, and deferred writes happen.

use std::sync::Arc;
use std::task::{Context, Waker};

use rm_core::sync::Mutex;
use rm_core::time::Time;
use rm_loom::check::{Bound, check};

use super::handoff::readers::{Readers, unlock_and_wake};
use super::input::Socket;
use super::{Task, race};

/// The IDs of two runtimes. Each is also the generation of the reader's task on that runtime.
const FIRST: u64 = 1;
const SECOND: u64 = 2;

/// Number of requests after which they count as frequent.
const BURST: usize = 4;

/// A client with a direct reader.
struct Client {
    socket: Socket,
    readers: Box<Readers<(), u64, ()>>,
    session: Arc<Task>,
    /// The reader's task on each runtime.
    tasks: [Arc<Task>; 2],
    /// Whether the session's task watches the socket. It decides when it starts to wait.
    is_watching: Mutex<bool>,
    has_unsent: Mutex<bool>,
    delivered: Mutex<Vec<u8>>,
}

impl Client {
    /// Returns a client whose session's task is waiting.
    fn new() -> Self {
        let client = Self {
            socket: Socket::new(),
            readers: Readers::new(),
            session: Arc::default(),
            tasks: Default::default(),
            is_watching: Mutex::new(true),
            has_unsent: Mutex::new(false),
            delivered: Mutex::default(),
        };
        client.poll_session();
        client
    }

    /// Returns a client that reads exclusively on the first runtime.
    fn exclusive() -> Self {
        let client = Self::new();
        client.start(FIRST);
        client.make_exclusive(FIRST);
        client.run_session();
        assert!(!*client.is_watching.lock());
        client
    }

    fn task(&self, runtime: u64) -> &Arc<Task> {
        &self.tasks[usize::from(runtime == SECOND)]
    }

    fn start(&self, runtime: u64) {
        let spawn = |generation| assert_eq!(generation, runtime);
        self.readers.start(runtime, &*self.session, spawn);
        self.poll_reader(runtime);
    }

    fn request(&self, runtime: u64) {
        let mut control = self.readers.control();
        let wake = control.mode.on_request(Some(runtime), Time::ZERO);
        unlock_and_wake(control, wake, &*self.session);
    }

    fn make_exclusive(&self, runtime: u64) {
        (0..BURST).for_each(|_| self.request(runtime));
        self.run_reader(runtime);
    }

    fn release(&self) {
        *self.has_unsent.lock() = true;
        if !self.readers.defer_write(FIRST, false) {
            self.write();
        }
    }

    fn write(&self) {
        *self.has_unsent.lock() = false;
    }

    fn read(&self) {
        let packets = self.socket.read();
        self.delivered.lock().extend(packets);
    }

    fn read_directly(&self) {
        self.readers.state.read(|()| {
            self.read();
            !self.socket.input.is_set()
        });
    }

    fn poll_reader(&self, runtime: u64) {
        let waker = Waker::from(Arc::clone(self.task(runtime)));
        let work = self.readers.take_work(runtime, &waker, |_| ());
        if work.is_some_and(|(due, ())| due.write) {
            self.write();
        }
    }

    fn run_reader(&self, runtime: u64) {
        self.task(runtime).run(|| self.poll_reader(runtime));
    }

    /// Runs the loop of `Peer::serve_connection` until it waits.
    fn poll_session(&self) {
        let waker = Waker::from(Arc::clone(&self.session));
        let state = &self.readers.state;
        let mut should_read = false;
        loop {
            state.take_back();
            if should_read {
                self.read();
            }
            self.write();
            state.lend(());

            should_read =
                state.poll_needed(&Context::from_waker(&waker)).is_ready() || self.watch();
            if !should_read {
                return;
            }
        }
    }

    /// Watches the socket unless the mode is exclusive. Returns `true` if it may have input.
    fn watch(&self) -> bool {
        let is_watching = !self.readers.is_exclusive();
        *self.is_watching.lock() = is_watching;
        if is_watching {
            self.socket.is_readable()
        } else {
            self.socket.input.is_set()
        }
    }

    fn run_session(&self) {
        self.session.run(|| self.poll_session());
    }

    fn stop_first(&self) {
        self.readers.stop(Some(FIRST));
    }
}

#[test]
fn two_pollers_deliver_each_packet_once_and_in_order() {
    let name = "node::readers::two_pollers_deliver_each_packet_once_and_in_order";
    check(name, Bound::Given, || {
        let client = Client::new();
        client.start(FIRST);
        client.socket.receive(&[1, 2, 3, 4, 5]);
        let client = race(client, &[Client::poll_session, Client::read_directly]);

        client.run_session();
        assert_eq!(*client.delivered.lock(), [1, 2, 3, 4, 5]);
    });
}

#[test]
fn session_watches_the_socket_after_exclusive_mode() {
    let name = "node::readers::session_watches_the_socket_after_exclusive_mode";
    check(name, Bound::Given, || {
        let client = Client::new();
        client.start(FIRST);
        let application = |client: &Client| {
            client.make_exclusive(FIRST);
            client.start(SECOND);
        };
        let client = race(client, &[application, Client::run_session]);

        client.run_session();
        assert!(*client.is_watching.lock(), "no reader remains");
    });
}

#[test]
fn deferred_write_wakes_the_direct_reader() {
    let name = "node::readers::deferred_write_wakes_the_direct_reader";
    check(name, Bound::Full, || {
        let reader = |client: &Client| {
            client.poll_reader(FIRST);
            client.run_reader(FIRST);
        };
        let client = race(Client::exclusive(), &[Client::release, reader]);

        client.run_reader(FIRST);
        assert!(!*client.has_unsent.lock(), "the return stays queued");
    });
}

#[test]
fn deferred_write_survives_the_direct_reader() {
    let name = "node::readers::deferred_write_survives_the_direct_reader";
    check(name, Bound::Given, || {
        let threads = [Client::release, Client::stop_first, Client::run_session];
        let client = race(Client::exclusive(), &threads);

        client.run_session();
        assert!(!*client.has_unsent.lock(), "the return stays queued");
    });
}

#[test]
fn replaced_task_does_not_disturb_its_successor() {
    let name = "node::readers::replaced_task_does_not_disturb_its_successor";
    check(name, Bound::Full, || {
        // An aborted task finishes the poll that it has begun.
        let former = |client: &Client| {
            client.poll_reader(FIRST);
            client.stop_first();
        };
        let client = Client::exclusive();
        client.readers.start(SECOND, &*client.session, drop);
        let client = race(client, &[|client| client.poll_reader(SECOND), former]);

        client.make_exclusive(SECOND);
        assert!(client.readers.is_exclusive(), "the successor was not woken");
    });
}

#[test]
fn task_that_ends_immediately_is_started_again() {
    let name = "node::readers::task_that_ends_immediately_is_started_again";
    check(name, Bound::Full, || {
        let application = |client: &Client| {
            let spawn = |_| Waker::from(Arc::clone(client.task(FIRST))).wake();
            client.readers.start(FIRST, &*client.session, spawn);
        };
        let reader = |client: &Client| client.task(FIRST).run(|| client.stop_first());
        let client = race(Client::new(), &[application, reader]);
        reader(&client);

        client.request(FIRST);
        client.request(FIRST);
        assert!(client.readers.control().mode.wants_task_on(FIRST));
    });
}
