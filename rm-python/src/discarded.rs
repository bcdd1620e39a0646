//! The holds, terms and shards whose Python objects were garbage collected before their release.
//! They last until their client is closed or the process exits.

use std::sync::{Arc, Mutex};

use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::connection::LazyClient;

/// What the garbage collection of a guard, a term or a shard does with its lock.
pub(crate) enum OnCollection {
    /// The object belongs to a `with` statement, or an exception has kept it from the caller.
    Release,
    /// The caller has received the object, and must release it.
    HoldUntilClose,
}

/// The kinds of objects, which a closing client releases at different times.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Guard,
    /// A term or a shard.
    Term,
}

struct Discarded {
    _hold: Box<dyn Send>,
    kind: Kind,
    client: Arc<LazyClient>,
}

static HOLDS: ProcessLocal<Mutex<Vec<Discarded>>> = ProcessLocal::new(Mutex::default);

/// Takes over the hold of an object that is being collected.
pub(crate) fn keep(client: &Arc<LazyClient>, kind: Kind, hold: impl Send + 'static) {
    HOLDS.lock().unpoisoned().push(Discarded {
        _hold: Box::new(hold),
        kind,
        client: Arc::clone(client),
    });
}

/// Releases the holds of one kind that belong to `client`.
pub(crate) fn release(client: &LazyClient, kind: Kind) {
    let mut holds = HOLDS.lock().unpoisoned();
    let is_selected = |it: &mut Discarded| it.kind == kind && std::ptr::eq(&*it.client, client);
    let selected: Vec<_> = holds.extract_if(.., is_selected).collect();

    drop(holds);
    drop(selected);
}
