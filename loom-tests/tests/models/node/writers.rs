//! Each queued message is written without a further input.

use rm_core::sync::Mutex;
use rm_loom::check::{Bound, check_each};

use super::handoff::Signal as _;
use super::handoff::writers::{ResponseBatch, SharedWriter, WriteOutcome};
use super::{Task, race};

/// A connection that counts its messages.
struct Connection {
    /// The session, which holds the number of queued messages.
    queued: Mutex<usize>,
    responses: ResponseBatch,
    output: SharedWriter<Output, Task>,
}

struct Output {
    unwritten: usize,
    /// Whether the next write would block.
    is_full: bool,
}

impl Connection {
    fn queue(&self) {
        *self.queued.lock() += 1;
    }

    fn write_to(&self, output: &mut Output) -> WriteOutcome {
        output.unwritten += std::mem::take(&mut *self.queued.lock());
        if std::mem::take(&mut output.is_full) {
            return WriteOutcome::Blocked;
        }
        output.unwritten = 0;

        // `Peer::finish_write` locks the session again, so a message can be queued during a write.
        drop(self.queued.lock());
        WriteOutcome::All
    }

    fn write_now(&self) {
        self.output.write_or_wake(|output| self.write_to(output));
    }

    fn send(&self) {
        self.queue();
        if !self.responses.is_open() {
            self.write_now();
        }
    }

    fn send_twice(&self) {
        self.send();
        self.send();
    }

    fn send_last(&self) {
        self.queue();
        self.output.wait_and_write(|output| self.write_to(output));
    }

    fn send_through_task(&self) {
        self.queue();
        self.output.task.wake();
    }

    fn respond(&self) {
        self.responses.collect(|| self.queue(), || self.write_now());
    }

    fn inspect(&self) {
        // The inner lock lets another thread run while the buffer is locked.
        self.output.inspect(|_| drop(self.queued.lock()));
    }

    fn run_writer(&self) {
        let write = || self.output.write(|output| self.write_to(output));
        let task = &self.output.task;
        task.run(|| while write() == WriteOutcome::Blocked {});
    }
}

/// Checks that `threads` leave no message behind, whether or not the first write blocks.
fn check_all_written(name: &str, threads: &'static [fn(&Connection)]) {
    let name = format!("node::writers::{name}");
    check_each(&name, Bound::Given, &[false, true], move |is_full| {
        let connection = Connection {
            queued: Mutex::new(0),
            responses: ResponseBatch::default(),
            output: SharedWriter::new(Output {
                unwritten: 0,
                is_full,
            }),
        };
        let connection = race(connection, threads);
        connection.run_writer();

        assert_eq!(*connection.queued.lock(), 0, "a message stays queued");
        assert_eq!(connection.output.inspect(|output| output.unwritten), 0);
    });
}

#[test]
fn message_queued_during_a_write_is_written() {
    check_all_written(
        "message_queued_during_a_write_is_written",
        &[Connection::send, Connection::send, Connection::send_last],
    );
}

#[test]
fn message_left_to_the_reader_is_written() {
    check_all_written(
        "message_left_to_the_reader_is_written",
        &[Connection::respond, Connection::send_twice],
    );
}

#[test]
fn message_is_written_if_the_reader_leaves_its_write_to_another_thread() {
    check_all_written(
        "message_is_written_if_the_reader_leaves_its_write_to_another_thread",
        &[Connection::write_now, Connection::respond, Connection::send],
    );
}

#[test]
fn message_left_to_the_writer_task_is_written() {
    check_all_written(
        "message_left_to_the_writer_task_is_written",
        &[
            Connection::send_through_task,
            Connection::run_writer,
            Connection::respond,
        ],
    );
}

#[test]
fn message_queued_during_an_inspection_is_written() {
    check_all_written(
        "message_queued_during_an_inspection_is_written",
        &[
            Connection::inspect,
            Connection::send,
            Connection::run_writer,
        ],
    );
}
