//! The holds of `acquire()` whose guards were garbage collected. They last until their client is
//! closed or the process exits.

use std::sync::{Arc, Mutex};

use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::connection::LazyClient;
use crate::guard::PyGuardHold;
use crate::resource::NamedResource;

/// A hold and its resource, which must be dropped in this order.
type DiscardedHold = (PyGuardHold, Arc<NamedResource>);

static HOLDS: ProcessLocal<Mutex<Vec<DiscardedHold>>> = ProcessLocal::new(Mutex::default);

/// Takes over the hold of a guard that is being collected.
pub(crate) fn keep(hold: PyGuardHold, resource: Arc<NamedResource>) {
    HOLDS.lock().unpoisoned().push((hold, resource));
}

/// Releases the holds of `client`.
pub(crate) fn release(client: &LazyClient) {
    let mut holds = HOLDS.lock().unpoisoned();
    let own = holds.extract_if(.., |(_, resource)| std::ptr::eq(&*resource.client, client));
    let own: Vec<_> = own.collect();

    drop(holds);
    drop(own);
}
