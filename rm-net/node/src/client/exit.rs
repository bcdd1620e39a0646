//! The return of idle credit when the process exits without closing its clients.
//!
//! Other threads still run during an exit, and may be using a lock. A client therefore first refuses
//! new requests, and ends its sessions only if no guard remains.

use std::panic::catch_unwind;
use std::sync::{Arc, Mutex, Once, Weak};
use std::time::{Duration, Instant};

use rm_core::runtime::{Domain, GracefulShutdown, Scope};
use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::context::NodeContext;
use crate::sys::executor::Threads;

/// Maximum time by which the clients delay the exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often to check the progress of the exit.
const POLL_INTERVAL: Duration = Duration::from_micros(500);

/// The clients of this process. A forked child starts with an empty list.
static CLIENTS: ProcessLocal<Mutex<Vec<RegisteredClient>>> = ProcessLocal::new(Mutex::default);

/// A client, and the threads that run its sessions.
type RegisteredClient = (Weak<NodeContext>, Threads);

/// Each process registers the handler itself, because a `static` could be inherited half-set.
static HANDLER: ProcessLocal<Once> = ProcessLocal::new(Once::new);

/// Arranges for the client of `context` to return its idle credit when the process exits.
pub(super) fn return_credit_at_exit(context: &Arc<NodeContext>, threads: Threads) {
    HANDLER.call_once(|| rm_process::at_exit(on_exit));

    // Pruning only before the list grows keeps the cost per client constant.
    let mut clients = CLIENTS.lock().unpoisoned();
    if clients.len() == clients.capacity() {
        clients.retain(|(context, _)| context.strong_count() > 0);
    }
    clients.push((Arc::downgrade(context), threads));
}

extern "C" fn on_exit() {
    // A panic must not turn the exit into an abort.
    let _ = catch_unwind(|| {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        let registered = std::mem::take(&mut *CLIENTS.lock().unpoisoned());
        let upgrade =
            |(context, threads): (Weak<NodeContext>, _)| Some((context.upgrade()?, threads));
        let mut clients: Vec<_> = registered.into_iter().filter_map(upgrade).collect();
        clients.retain(|(context, _)| !context.ended.is_cancelled());
        if clients.is_empty() {
            return;
        }

        // This thread has lost its thread-locals, and may hold a mutex that the work needs.
        let worker = rm_process::spawn_thread("rm-exit", move || leave_all(&clients, deadline));
        if let Ok(worker) = worker {
            wait_until(deadline, || worker.is_finished());
        }
    });
}

fn leave_all(clients: &[(Arc<NodeContext>, Threads)], deadline: Instant) {
    let stop = |(context, _): &(Arc<NodeContext>, _)| {
        let domain = context.domain()?;
        let shutdown = domain.shut_down_gracefully(Scope::Everything, EXIT_TIMEOUT);
        Some((Arc::clone(context), domain, shutdown))
    };
    let stopping: Vec<_> = clients.iter().filter_map(stop).collect();
    for (context, domain, shutdown) in &stopping {
        leave(context, domain, shutdown, deadline);
    }

    // The kernel may discard unsent data when the process ends. Without the background thread,
    // nothing would read the acknowledgments.
    for (context, _) in clients
        .iter()
        .filter(|(_, threads)| *threads == Threads::Own)
    {
        let peers = context.peers.all();
        let is_delivered = || {
            !peers
                .iter()
                .any(|peer| peer.is_open() && peer.has_unacknowledged())
        };
        wait_until(deadline, is_delivered);
    }
}

/// Sends the idle credit of one client, and ends its sessions unless it has a guard.
fn leave(context: &NodeContext, domain: &Domain, shutdown: &GracefulShutdown, deadline: Instant) {
    // The runtime that normally runs the timers may be blocked.
    let is_refusing = wait_until(deadline, || {
        domain.on_deadline(domain.now());
        shutdown.refuses_all_requests()
    });

    if is_refusing && !context.has_guard(domain) {
        context.stopping.cancel();
        context.leave();
    } else {
        context
            .peers
            .all()
            .iter()
            .for_each(|peer| peer.write_last());
    }
}

/// Blocks until `is_done` returns `true` or the deadline passes. Returns the last result.
fn wait_until(deadline: Instant, mut is_done: impl FnMut() -> bool) -> bool {
    loop {
        let has_finished = is_done();
        if has_finished || Instant::now() >= deadline {
            return has_finished;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
