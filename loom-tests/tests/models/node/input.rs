//! Input that has arrived is read.

use std::collections::VecDeque;

use rm_core::sync::Mutex;
use rm_loom::check::{Bound, check};

use super::handoff::input::InputFlag;
use super::{Task, race};

/// Maximum number of packets per read.
const ROOM: usize = 2;

/// A socket whose packets are numbers, with an edge-triggered poller.
pub(super) struct Socket {
    kernel: Mutex<Kernel>,
    pub(super) input: InputFlag,
}

#[derive(Default)]
struct Kernel {
    packets: VecDeque<u8>,
    has_event: bool,
}

impl Socket {
    /// Returns a socket that its reader has found empty.
    pub(super) fn new() -> Self {
        let socket = Self {
            kernel: Mutex::default(),
            input: InputFlag::new(),
        };
        socket.read();
        socket
    }

    pub(super) fn receive(&self, packets: &[u8]) {
        let mut kernel = self.kernel.lock();
        kernel.packets.extend(packets);
        kernel.has_event = true;
    }

    /// Polls like the socket's own runtime. The event is dropped if another thread has read first.
    pub(super) fn is_readable(&self) -> bool {
        if self.input.is_set() {
            return true;
        }

        let mut kernel = self.kernel.lock();
        let has_event = std::mem::take(&mut kernel.has_event) && !kernel.packets.is_empty();
        drop(kernel);
        if has_event {
            self.input.set();
        }
        has_event
    }

    pub(super) fn read(&self) -> Vec<u8> {
        let read = || {
            let packets = &mut self.kernel.lock().packets;
            packets.drain(..packets.len().min(ROOM)).collect::<Vec<_>>()
        };
        self.input.read(read, |packets| packets.len() < ROOM)
    }

    fn read_while_readable(&self) {
        while self.is_readable() {
            self.read();
        }
    }
}

#[test]
fn event_during_the_read_of_another_thread_is_kept() {
    let name = "node::input::event_during_the_read_of_another_thread_is_kept";
    check(name, Bound::Full, || {
        let poller = |socket: &Socket| {
            socket.receive(&[1, 2, 3]);
            socket.is_readable();
        };
        let socket = race(Socket::new(), &[poller, |socket| drop(socket.read())]);

        socket.read_while_readable();
        assert_eq!(socket.read(), [], "input stays in the socket");
    });
}

/// A socket from which the lease thread reads ahead.
struct Connection {
    socket: Socket,
    inbox: Mutex<Vec<u8>>,
    session: Task,
}

impl Connection {
    fn read_ahead(&self) {
        self.inbox.lock().extend(self.socket.read());
        self.socket.input.hand_over(&self.session);
    }

    fn process(&self) {
        while self.socket.is_readable() {
            // Like `Inbox::fill`, leave the socket alone while earlier input remains.
            let mut inbox = self.inbox.lock();
            if std::mem::take(&mut *inbox).is_empty() {
                self.socket.read();
            }
        }
    }

    fn run_session(&self) {
        self.session.run(|| self.process());
    }
}

#[test]
fn input_that_was_read_ahead_is_processed() {
    let name = "node::input::input_that_was_read_ahead_is_processed";
    check(name, Bound::Given, || {
        let connection = Connection {
            socket: Socket::new(),
            inbox: Mutex::default(),
            session: Task::default(),
        };
        let session = |connection: &Connection| {
            connection.process();
            connection.run_session();
        };
        connection.socket.receive(&[1]);
        let connection = race(connection, &[Connection::read_ahead, session]);

        connection.run_session();
        assert_eq!(*connection.inbox.lock(), [], "input stays in the inbox");
        assert_eq!(connection.socket.read(), [], "input stays in the socket");
    });
}
