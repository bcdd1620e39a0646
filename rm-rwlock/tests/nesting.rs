//! Tests of the debug-build warning about nested reads.

#![cfg(debug_assertions)]

mod common;

use core::fmt::Debug;
use std::sync::{Arc, Mutex};

use rm_rwlock::all::{LockSpec, lock_all};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use self::common::{World, step_of, task};

/// A subscriber that records each warning as one line of fields.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    fn take(&self) -> Vec<String> {
        core::mem::take(&mut *self.0.lock().expect("no panic"))
    }
}

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        struct Line(String);
        impl Visit for Line {
            fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
                self.0 += &format!("{}={value:?} ", field.name());
            }
        }
        let mut line = Line(String::new());
        event.record(&mut line);
        self.0.lock().expect("no panic").push(line.0);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

fn listening(test: impl FnOnce(&World, &Warnings)) {
    let warnings = Warnings::default();
    tracing::subscriber::with_default(warnings.clone(), || test(&World::root(), &warnings));
}

#[test]
fn nested_read_behind_a_writer_warns_once_with_both_call_sites() {
    listening(|world, warnings| {
        let (lock, reader) = (world.lock("x"), task());
        let first_line = line!() + 1;
        let _first = step_of(lock.read(), reader.clone()).ready().expect("free");
        let mut writing = step_of(lock.write(), task());
        assert!(writing.is_pending());
        let second_line = line!() + 1;
        let mut second = step_of(lock.read(), reader);
        assert!(second.is_pending() && second.is_pending());
        let said = warnings.take();
        assert_eq!(said.len(), 1, "{said:?}");
        for part in [
            "lock=x",
            "read_recursive",
            &format!("first={}:{first_line}:", file!()),
            &format!("second={}:{second_line}:", file!()),
        ] {
            assert!(said[0].contains(part), "{part} in {said:?}");
        }
    });
}

#[test]
fn nested_read_that_does_not_wait_is_not_reported() {
    listening(|world, warnings| {
        let (lock, reader) = (world.lock("x"), task());
        let _first = step_of(lock.read(), reader.clone()).ready().expect("free");
        let _second = step_of(lock.read(), reader).ready().expect("shared");
        assert_eq!(warnings.take(), [""; 0]);
    });
}

#[test]
fn read_by_another_task_is_not_reported() {
    listening(|world, warnings| {
        let lock = world.lock("x");
        let _first = step_of(lock.read(), task()).ready().expect("free");
        let mut writing = step_of(lock.write(), task());
        assert!(writing.is_pending());
        assert!(step_of(lock.read(), task()).is_pending());
        assert_eq!(warnings.take(), [""; 0]);
    });
}

#[test]
fn read_after_the_first_was_dropped_is_not_reported() {
    listening(|world, warnings| {
        let (lock, reader) = (world.lock("x"), task());
        let other = step_of(lock.read(), task()).ready().expect("free");
        drop(
            step_of(lock.read(), reader.clone())
                .ready()
                .expect("shared"),
        );
        let mut writing = step_of(lock.write(), task());
        assert!(writing.is_pending());
        assert!(step_of(lock.read(), reader).is_pending());
        assert_eq!(warnings.take(), [""; 0]);
        drop(other);
    });
}

#[test]
fn nested_try_read_is_not_reported() {
    listening(|world, warnings| {
        let (lock, reader) = (world.lock("x"), task());
        let _first = step_of(lock.read(), reader.clone()).ready().expect("free");
        let mut writing = step_of(lock.write(), task());
        assert!(writing.is_pending());
        assert!(step_of(lock.try_read(), reader).ready().is_err());
        assert_eq!(warnings.take(), [""; 0]);
    });
}

#[test]
fn nested_read_that_waits_only_for_the_server_is_not_reported() {
    let warnings = Warnings::default();
    tracing::subscriber::with_default(warnings.clone(), || {
        let mut world = World::debtor();
        world.begin_session();
        world.grant_share("x");
        let (lock, reader) = (world.lock("x"), task());
        let _first = step_of(lock.read(), reader.clone())
            .ready()
            .expect("granted");
        // A labeled request cannot share the task's existing read hold, so it needs another share
        // of the lock's credit.
        assert!(step_of(lock.read().label("mine"), reader).is_pending());
    });
    assert_eq!(warnings.take(), [""; 0]);
}

#[test]
fn lock_all_warning_shows_the_callers_location() {
    listening(|world, warnings| {
        let (lock, reader) = (world.lock("x"), task());
        let _first = step_of(lock.read(), reader.clone()).ready().expect("free");
        let mut writing = step_of(lock.write(), task());
        assert!(writing.is_pending());
        let second_line = line!() + 1;
        let mut all = step_of(lock_all(&world.domain, [LockSpec::read("x")]), reader);
        assert!(all.is_pending());
        let said = warnings.take();
        let place = format!("second={}:{second_line}:", file!());
        assert!(said[0].contains(&place), "{place} in {said:?}");
    });
}

#[test]
fn recursive_read_is_not_reported_and_keeps_the_task_registered() {
    listening(|world, warnings| {
        let (lock, reader) = (world.lock("x"), task());
        let first = step_of(lock.read(), reader.clone()).ready().expect("free");
        let mut writing = step_of(lock.write(), task());
        assert!(writing.is_pending());
        let second = first.read_recursive();
        drop(first);
        assert_eq!(warnings.take(), [""; 0]);
        assert!(step_of(lock.read(), reader).is_pending());
        assert_eq!(warnings.take().len(), 1, "the task is still a reader");
        drop(second);
    });
}
