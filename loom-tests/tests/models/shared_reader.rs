//! Models of the handover between a session's task and the reader on the application's runtime.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;

use rm_core::sync::Mutex;
use rm_loom::check::{Bound, check};
use rm_loom::engine::{block_on, join, thread};
use rm_protocol::session::SharedReader;

/// A connection whose packets are numbers.
#[derive(Default)]
struct Connection {
    reader: SharedReader<()>,
    socket: Mutex<VecDeque<u8>>,
    delivered: Mutex<Vec<u8>>,
}

impl Connection {
    fn with(packets: &[u8]) -> Arc<Self> {
        let connection = Self::default();
        connection.socket.lock().extend(packets);
        Arc::new(connection)
    }

    /// Reads one packet and then delivers it, in separate steps.
    fn receive(&self) -> bool {
        let packet = self.socket.lock().pop_front();
        self.delivered.lock().extend(packet);
        true
    }
}

#[test]
fn takeover_keeps_packets_in_order() {
    check(
        "shared_reader::takeover_keeps_packets_in_order",
        Bound::Full,
        || {
            let connection = Connection::with(&[1, 2]);
            connection.reader.lend(());
            let direct = Arc::clone(&connection);
            let direct = thread::spawn(move || direct.reader.read(|()| direct.receive()));
            assert!(connection.reader.take_back().is_some());
            connection.receive();
            connection.receive();
            assert_eq!(*connection.delivered.lock(), [1, 2]);
            join(direct);
        },
    );
}

#[test]
fn unhandled_input_wakes_the_owner() {
    check(
        "shared_reader::unhandled_input_wakes_the_owner",
        Bound::Full,
        || {
            let connection = Connection::with(&[1]);
            let direct = Arc::clone(&connection);
            // The event arrives before the state is lent, or for a packet that only the owner handles.
            let direct = thread::spawn(move || direct.reader.read(|()| false));
            connection.reader.lend(());
            block_on(poll_fn(|cx| connection.reader.poll_needed(cx)));
            assert!(connection.reader.take_back().is_some());
            join(direct);
        },
    );
}
