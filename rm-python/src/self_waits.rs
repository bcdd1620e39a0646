//! Detection of a thread or task that waits for a lock that it holds.
//!
//! Such a wait is legal, because another thread can release the guard. It is therefore only
//! reported, and only once it has lasted for [`PATIENCE`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use rm_node::internal::any_lock::AnyMode;
use rm_process::escape_text;
use rm_process::{ProcessLocal, Unpoisoned as _};
use rm_rwlock::LockMode;

use crate::resource::{NamedResource, RequestedAccess};

const PATIENCE: Duration = Duration::from_secs(1);

static CLAIMS: ProcessLocal<Mutex<PyClaimTable>> = ProcessLocal::new(Mutex::default);

/// The identifiers of a thread and of an asyncio task. The task is 0 in synchronous code.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PyCaller(pub(crate) u64, pub(crate) u64);

/// A lock that a caller holds or requests.
#[derive(Clone)]
pub(crate) struct PyClaim {
    pub(crate) resource: Arc<NamedResource>,
    pub(crate) access: RequestedAccess,
    pub(crate) label: Option<Arc<str>>,
}

type ClaimKey = (PyCaller, u64);

#[derive(Default)]
struct PyClaimTable {
    last_id: u64,
    holds: BTreeMap<ClaimKey, PyClaim>,
    /// Each wait has its start, and the hold that it upgrades.
    waits: BTreeMap<ClaimKey, (PyClaim, Instant, Option<ClaimKey>)>,
}

/// The registration of a claim, which ends when it is dropped.
///
/// The owner must also own the claim's resource, so that no Python object is dropped under the mutex.
pub(crate) struct ClaimRegistration(ClaimKey);

impl ClaimRegistration {
    pub(crate) fn hold(caller: PyCaller, claim: PyClaim) -> Self {
        let mut claims = CLAIMS.lock().unpoisoned();
        let key = claims.next_key(caller);
        claims.holds.insert(key, claim);
        Self(key)
    }

    pub(crate) fn wait(caller: PyCaller, claim: PyClaim, upgraded: Option<&Self>) -> Self {
        let mut claims = CLAIMS.lock().unpoisoned();
        let key = claims.next_key(caller);
        claims
            .waits
            .insert(key, (claim, Instant::now(), upgraded.map(|it| it.0)));
        Self(key)
    }

    pub(crate) const fn caller(&self) -> PyCaller {
        self.0.0
    }

    /// Records the new mode of a hold.
    pub(crate) fn convert(&self, mode: AnyMode) {
        if let Some(claim) = CLAIMS.lock().unpoisoned().holds.get_mut(&self.0) {
            claim.access = RequestedAccess::Mode(mode);
        }
    }
}

impl Drop for ClaimRegistration {
    fn drop(&mut self) {
        let mut claims = CLAIMS.lock().unpoisoned();
        if claims.holds.remove(&self.0).is_none() {
            claims.waits.remove(&self.0);
        }
    }
}

impl PyClaimTable {
    const fn next_key(&mut self, caller: PyCaller) -> ClaimKey {
        self.last_id += 1;
        (caller, self.last_id)
    }

    /// Returns the holds that `caller` cannot release while it waits. A blocked thread also blocks
    /// its tasks, and a task may run within a `with` block of its thread.
    fn holds_of(&self, caller: PyCaller) -> impl Iterator<Item = (&ClaimKey, &PyClaim)> {
        let PyCaller(thread, task) = caller;
        let of_tasks = move |first, last| {
            self.holds
                .range((PyCaller(thread, first), 0)..=(PyCaller(thread, last), u64::MAX))
        };
        let (first, last) = if task == 0 {
            (1, u64::MAX)
        } else {
            (task, task)
        };
        of_tasks(0, 0).chain(of_tasks(first, last))
    }

    fn blocker(
        &self,
        caller: PyCaller,
        wanted: &PyClaim,
        except: Option<ClaimKey>,
    ) -> Option<&PyClaim> {
        let server = &wanted.resource.client.settings;
        let mut units_held = 0;
        let holds = self.holds_of(caller);
        let others = holds.filter(|(key, _)| Some(**key) != except);
        let mut others = others.map(|(_, held)| held);
        others.find(|held| {
            held.resource.client.settings.has_same_server(server)
                && held.blocks(wanted, &mut units_held)
        })
    }
}

impl PyClaim {
    /// Creates a claim without a label.
    pub(crate) fn new(resource: &Arc<NamedResource>, access: RequestedAccess) -> Self {
        Self {
            resource: Arc::clone(resource),
            access,
            label: None,
        }
    }

    /// Returns `true` if this hold can keep `wanted` waiting. Adds its units to `units_held`.
    fn blocks(&self, wanted: &Self, units_held: &mut u64) -> bool {
        use {AnyMode as M, RequestedAccess as A};
        let (name, wanted_name) = (&self.resource.name, &wanted.resource.name);
        match (&self.access, &wanted.access) {
            (A::Mode(M::Path(held)), A::Mode(M::Path(mode))) => {
                let parts = |it: &[u8]| -> Vec<Vec<u8>> {
                    let parts = it
                        .split(|byte| *byte == b'/')
                        .filter(|part| !part.is_empty());
                    parts.map(Vec::from).collect()
                };
                let (a, b) = (parts(name.as_bytes()), parts(wanted_name.as_bytes()));
                (a.starts_with(&b) || b.starts_with(&a))
                    && [*held, *mode].contains(&LockMode::Write)
            }
            _ if name != wanted_name => false,
            // A second read waits behind a writer that waits for the first.
            (A::Mode(M::ReadWrite(_)), A::Mode(M::ReadWrite(_))) => true,
            (A::Mode(M::SixModes(held)), A::Mode(M::SixModes(mode))) => {
                !held.is_compatible_with(*mode)
            }
            (A::Mode(M::Declared(kind, held)), A::Mode(M::Declared(other, mode))) => {
                kind.id() == other.id() && kind.layout().table().0[*held].conflicts >> mode & 1 == 1
            }
            (
                A::Units { units: held, total },
                A::Units {
                    units,
                    total: other,
                },
            ) if total == other => {
                *units_held = units_held.saturating_add(*held);
                *units_held > total - units
            }
            _ => false,
        }
    }

    fn describe(&self) -> String {
        let (name, access) = (&self.resource.name, self.access);
        match &self.label {
            Some(label) => format!("'{name}' ({access}, label \"{}\")", escape_text(label)),
            None => format!("'{name}' ({access})"),
        }
    }
}

/// Returns `true` if this process has a guard that was not released, even a lost one.
pub(crate) fn has_guards() -> bool {
    !CLAIMS.lock().unpoisoned().holds.is_empty()
}

/// Returns the waits that have just proved suspicious. Each has its thread, whether the wait is
/// asynchronous, and a description.
#[pyfunction]
pub(crate) fn take_self_waits() -> Vec<(u64, bool, String)> {
    let mut claims = CLAIMS.lock().unpoisoned();
    let is_due =
        |(key, wait): (&ClaimKey, &(_, Instant, _))| (wait.1.elapsed() >= PATIENCE).then_some(*key);
    let due: Vec<_> = claims.waits.iter().filter_map(is_due).collect();
    let report = |key: ClaimKey| {
        let (caller @ PyCaller(thread, task), _) = key;
        let (wanted, _, upgraded) = claims.waits.remove(&key)?;
        let held = claims.blocker(caller, &wanted, upgraded)?;
        let (wanted, held) = (wanted.describe(), held.describe());
        let text = format!("waits for {wanted} while it holds {held}");
        Some((thread, task != 0, text))
    };
    due.into_iter().filter_map(report).collect()
}
