//! The state that this node's locks on one name share.
//!
//! A call can take several round trips before it is granted or queued. Calls on one name take turns
//! for those steps, so that they reach the queue in the order in which they were made.

use core::future::poll_fn;
use core::task::{Poll, Waker};
use std::collections::BTreeMap;
use std::sync::Mutex;

use rm_process::Unpoisoned as _;

use super::value::ValueReference;
use crate::mode::Mode;

/// The names on which this node has a lock or a request.
#[derive(Debug, Default)]
pub(in crate::manager) struct NameTable(Mutex<BTreeMap<Box<[u8]>, NameState>>);

#[derive(Debug, Default)]
struct NameState {
    locks: usize,
    /// Keeps the value block. See [`value`](super::value).
    reference: Option<ValueReference>,
    /// The calls that have a turn or wait for one, by sequence number. Each lock has at most one.
    turns: BTreeMap<u64, Option<Waker>>,
}

/// One lock's use of a name. Dropping the last use releases the name's reference lock.
pub(super) struct NameUse<'a> {
    table: &'a NameTable,
    name: &'a [u8],
}

impl<'a> NameUse<'a> {
    pub(super) fn new(table: &'a NameTable, name: &'a [u8]) -> Self {
        let mut names = table.0.lock().unpoisoned();
        names.entry(name.into()).or_default().locks += 1;
        Self { table, name }
    }

    fn with<T>(&self, access: impl FnOnce(&mut NameState) -> T) -> T {
        let mut names = self.table.0.lock().unpoisoned();
        let state = names.get_mut(self.name);
        access(state.expect("a name stays in the table while it is used"))
    }

    /// Returns `true` if this node's reference allows it to grant `mode`.
    pub(super) fn has_reference_for(&self, mode: Mode) -> bool {
        self.with(|state| match state.reference {
            Some(ValueReference::Held { .. }) => true,
            Some(ValueReference::Queued { .. }) => mode == Mode::Nl,
            None => false,
        })
    }

    pub(super) fn set_reference(&self, reference: ValueReference) {
        drop(self.with(|state| state.reference.replace(reference)));
    }

    /// Waits until the earlier calls on this name have dropped their turns. Cancel safe.
    pub(super) async fn turn(&self) -> CallTurn<'_> {
        let number = self.with(|state| {
            let number = state.turns.last_key_value().map_or(0, |(last, _)| last + 1);
            state.turns.insert(number, None);
            number
        });
        let turn = CallTurn { name: self, number };
        poll_fn(|cx| {
            self.with(|state| {
                if state.turns.keys().next() == Some(&number) {
                    return Poll::Ready(());
                }
                state.turns.insert(number, Some(cx.waker().clone()));
                Poll::Pending
            })
        })
        .await;
        turn
    }
}

impl Drop for NameUse<'_> {
    fn drop(&mut self) {
        let mut names = self.table.0.lock().unpoisoned();
        let is_last = names.get_mut(self.name).is_some_and(|state| {
            state.locks -= 1;
            state.locks == 0
        });
        let unused = is_last.then(|| names.remove(self.name));
        drop(names);
        drop(unused);
    }
}

/// A call's turn. Dropping it lets the next call on the name proceed.
pub(super) struct CallTurn<'a> {
    name: &'a NameUse<'a>,
    number: u64,
}

impl Drop for CallTurn<'_> {
    fn drop(&mut self) {
        let next = self.name.with(|state| {
            state.turns.remove(&self.number);
            if state.turns.is_empty() {
                // An emptied map keeps its last node allocated.
                state.turns = BTreeMap::new();
            }
            state.turns.values_mut().next()?.take()
        });
        if let Some(next) = next {
            next.wake();
        }
    }
}
