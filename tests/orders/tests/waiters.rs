//! Compares the locks of `rm_loom::app::steps` with those of parking_lot and of `std`.
//!
//! A row of the table is a sequence of calls on one lock. Each call has its own thread or task,
//! which starts when the previous call has returned or blocked. All guards last until the row ends.

// The order of `std`'s waiters depends on the system, and the models follow Linux.
#![cfg(target_os = "linux")]

use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock, mpsc};
use std::{fs, thread};

use rm_loom::app::steps::atomic::AtomicBool;
use rm_loom::app::{Model, steps};

/// A method, which calls its second argument with `true` while it has a guard, and with `false` if
/// it got none. `is_locked` passes its result.
type Method<L> = fn(&L, &dyn Fn(bool));

/// The result of each call, or `None` if the call is blocked.
type Outcomes = Vec<Option<bool>>;

/// The methods of a lock, with their names.
struct Methods<L> {
    /// The methods that can block, which set up the state of a row.
    blocking: Vec<(&'static str, Method<L>)>,
    others: Vec<(&'static str, Method<L>)>,
}

impl<L> Methods<L> {
    /// Returns each sequence of up to [`STATE_CALLS_MAX`] blocking calls, followed by any call.
    fn rows(&self) -> Vec<Vec<(&'static str, Method<L>)>> {
        let mut rows = Vec::new();
        let mut states = vec![Vec::new()];
        while let Some(state) = states.pop() {
            let followed_by = |call: &(_, Method<L>)| [&state[..], &[*call]].concat();
            rows.extend(self.blocking.iter().chain(&self.others).map(followed_by));
            if state.len() < STATE_CALLS_MAX {
                states.extend(self.blocking.iter().map(followed_by));
            }
        }
        rows
    }
}

/// Maximum number of calls before the last call of a row.
const STATE_CALLS_MAX: usize = 2;

/// Calls `report` while `guard` exists.
fn hold<G>(guard: Option<G>, report: &dyn Fn(bool)) {
    report(guard.is_some());
}

macro_rules! std_mutex {
    ($($module:ident)::+) => {
        Methods::<$($module)::+::Mutex<()>> {
            blocking: vec![("lock", |lock, report| hold(lock.lock().ok(), report))],
            others: vec![("try_lock", |lock, report| hold(lock.try_lock().ok(), report))],
        }
    };
}

macro_rules! std_rw_lock {
    ($($module:ident)::+) => {
        Methods::<$($module)::+::RwLock<()>> {
            blocking: vec![
                ("read", |lock, report| hold(lock.read().ok(), report)),
                ("write", |lock, report| hold(lock.write().ok(), report)),
            ],
            others: vec![
                ("try_read", |lock, report| hold(lock.try_read().ok(), report)),
                ("try_write", |lock, report| hold(lock.try_write().ok(), report)),
            ],
        }
    };
}

macro_rules! parking_lot_mutex {
    ($($module:ident)::+) => {
        Methods::<$($module)::+::Mutex<()>> {
            blocking: vec![("lock", |lock, report| hold(Some(lock.lock()), report))],
            others: vec![
                ("try_lock", |lock, report| hold(lock.try_lock(), report)),
                ("is_locked", |lock, report| report(lock.is_locked())),
            ],
        }
    };
}

macro_rules! parking_lot_rw_lock {
    ($($module:ident)::+) => {
        Methods::<$($module)::+::RwLock<()>> {
            blocking: vec![
                ("read", |lock, report| hold(Some(lock.read()), report)),
                ("write", |lock, report| hold(Some(lock.write()), report)),
                ("upgradable_read", |lock, report| hold(Some(lock.upgradable_read()), report)),
                ("upgrade", |lock, report| {
                    let reader = lock.upgradable_read();
                    hold(Some($($module)::+::RwLockUpgradableReadGuard::upgrade(reader)), report);
                }),
            ],
            others: vec![
                ("try_read", |lock, report| hold(lock.try_read(), report)),
                ("try_write", |lock, report| hold(lock.try_write(), report)),
                ("is_locked", |lock, report| report(lock.is_locked())),
            ],
        }
    };
}

/// Returns `true` if the thread with this folder in `/proc` sleeps in the kernel.
fn is_asleep(thread: &Path) -> bool {
    let status = fs::read_to_string(thread.join("status")).unwrap();
    status.contains("State:\tS")
}

/// Makes the calls on threads.
fn on_threads<L: Default + Sync>(calls: &[Method<L>]) -> Outcomes {
    let lock = L::default();
    let outcomes = Vec::from_iter(calls.iter().map(|_| OnceLock::new()));
    let folders = Vec::from_iter(calls.iter().map(|_| OnceLock::new()));

    thread::scope(|scope| {
        let mut ends = Vec::new();
        for ((call, outcome), folder) in calls.iter().zip(&outcomes).zip(&folders) {
            let (lock, (end, ended)) = (&lock, mpsc::channel::<()>());
            ends.push(end);
            scope.spawn(move || {
                // The first call of a thread allocates, which can sleep.
                call(&L::default(), &|_| {});

                // From here until the outcome is set, the thread can sleep only within the call.
                folder.get_or_init(|| fs::canonicalize("/proc/thread-self").unwrap());
                call(lock, &|result| {
                    outcome.get_or_init(|| result);
                    let _ = ended.recv();
                });
            });

            while !folder.get().is_some_and(|folder| is_asleep(folder)) {
                thread::yield_now();
            }
        }

        // Dropping the senders releases the guards.
        outcomes
            .iter()
            .map(|outcome| outcome.get().copied())
            .collect()
    })
}

/// Makes the calls in the tasks of a model. The default schedule runs the tasks in turns, each
/// until it blocks or has taken many steps.
fn in_model<L: Default + 'static>(calls: Vec<Method<L>>) -> Outcomes {
    let (sender, results) = mpsc::channel();
    let verdict = Model::lenient().replay("default").explore(move |world| {
        let state = Arc::new((L::default(), AtomicBool::new(false)));
        let outcomes = Vec::from_iter(calls.iter().map(|_| Arc::new(OnceLock::new())));

        for (&call, outcome) in calls.iter().zip(outcomes.clone()) {
            let state = Arc::clone(&state);
            world.node("web").spawn(async move |_| {
                let (lock, has_ended) = &*state;
                call(lock, &|result| {
                    outcome.get_or_init(|| result);
                    while !has_ended.load(SeqCst) {}
                });
                Ok(())
            });
        }

        let sender = sender.clone();
        world.node("web").spawn(async move |_| {
            sender.send(
                outcomes
                    .iter()
                    .map(|outcome| outcome.get().copied())
                    .collect(),
            )?;
            state.1.store(true, SeqCst);
            Ok(())
        });
    });

    verdict.unwrap();
    results.recv().unwrap()
}

/// Returns the rows in which the stand-in differs from the real lock, within or outside a model.
fn differences<R, S>(real: &Methods<R>, stand_in: &Methods<S>) -> Vec<String>
where
    R: Default + Sync,
    S: Default + Sync + 'static,
{
    let mut differences = Vec::new();
    for (real_row, row) in real.rows().into_iter().zip(stand_in.rows()) {
        let (names, real_calls): (Vec<_>, Vec<_>) = real_row.into_iter().unzip();
        let calls = Vec::from_iter(row.into_iter().map(|(_, call)| call));

        let expected = on_threads(&real_calls);
        let (outside, inside) = (on_threads(&calls), in_model(calls));
        if outside != expected || inside != expected {
            differences.push(format!(
                "{} {names:?}: real {expected:?}, threads {outside:?}, model {inside:?}",
                std::any::type_name::<S>()
            ));
        }
    }
    differences
}

#[test]
fn every_method_orders_its_waiters_as_the_real_lock_does() {
    let table = [
        differences(&std_mutex!(std::sync), &std_mutex!(steps)),
        differences(&std_rw_lock!(std::sync), &std_rw_lock!(steps)),
        differences(
            &parking_lot_mutex!(parking_lot),
            &parking_lot_mutex!(steps::parking_lot),
        ),
        differences(
            &parking_lot_rw_lock!(parking_lot),
            &parking_lot_rw_lock!(steps::parking_lot),
        ),
    ];
    let differences = table.concat();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
