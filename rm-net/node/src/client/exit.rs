//! The return of idle credit when the process exits without closing its clients.
//!
//! Other threads still run during an exit, and may be using a lock. A client therefore first refuses
//! new requests, and ends its sessions only if no guard remains.
//!
//! The hook wakes no application code. Other threads see their requests fail only [`FAILURE_DELAY`]
//! after the hook, when the process has normally ended. They must see it eventually, because a later
//! exit handler may join them.
//!
//! The hook allocates memory and takes locks, so calling `exit` in a signal handler is unsupported.

use std::panic::catch_unwind;
use std::sync::{Arc, Mutex, Once, Weak};
use std::time::{Duration, Instant};

use rm_core::driver::Driver;
use rm_core::runtime::{Domain, GracefulShutdown};
use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::context::NodeContext;
use crate::peer::Peer;
use crate::sys::executor::Threads;

/// Maximum time by which the clients delay the exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long after the hook the requests of other threads stay pending.
const FAILURE_DELAY: Duration = Duration::from_secs(2);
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
        let domains = clients.iter().filter_map(|(context, _)| context.domain());
        let domains = domains.collect();
        let exiting_thread = rm_core::sync::thread_number();
        let work = move || leave_all(&clients, exiting_thread, deadline);
        if let Ok(worker) = rm_process::spawn_thread("rm-exit", work) {
            wait_until(deadline, || worker.is_finished());
            end_delays_later(domains);
        }
    });
}

/// Lets the requests of other threads fail after [`FAILURE_DELAY`]. The worker cannot do this,
/// because it may be blocked.
fn end_delays_later(domains: Arc<[Domain]>) {
    let delayed = Arc::clone(&domains);
    let timer = rm_process::spawn_thread("rm-exit-timer", move || {
        std::thread::sleep(FAILURE_DELAY);
        for domain in delayed.iter() {
            Driver::of(domain).end_exit_delay();
        }
    });

    // An early failure is better than an exit that hangs.
    if timer.is_err() {
        for domain in domains.iter() {
            Driver::of(domain).end_exit_delay();
        }
    }
}

fn leave_all(clients: &[(Arc<NodeContext>, Threads)], exiting_thread: usize, deadline: Instant) {
    let stop = |(context, _): &(Arc<NodeContext>, _)| {
        let domain = context.domain()?;
        let shutdown = Driver::of(&domain).shut_down_at_exit(exiting_thread, EXIT_TIMEOUT);
        Some((Arc::clone(context), domain, shutdown))
    };
    let stopping: Vec<_> = clients.iter().filter_map(stop).collect();
    for (context, domain, shutdown) in &stopping {
        leave(context, domain, shutdown, deadline);
    }

    // The kernel may discard unsent data when the process ends. Without the background thread,
    // nothing would read the acknowledgments.
    let has_thread = |(_, threads): &&(_, Threads)| *threads == Threads::Own;
    for (context, _) in clients.iter().filter(has_thread) {
        let peers = context.peers.all();
        let is_delivering = |peer: &Arc<Peer>| peer.is_open() && peer.has_unacknowledged();
        wait_until(deadline, || !peers.iter().any(is_delivering));
    }
}

/// Sends the idle credit of one client, and ends its sessions unless it has a guard.
fn leave(context: &NodeContext, domain: &Domain, shutdown: &GracefulShutdown, deadline: Instant) {
    // The runtime that normally runs the timers may be blocked.
    let is_refusing = wait_until(deadline, || {
        Driver::of(domain).on_deadline(Driver::of(domain).now());
        shutdown.refuses_all_requests()
    });

    if is_refusing && !context.has_guard(domain) {
        context.stopping.cancel();
        context.leave();
    } else {
        let peers = context.peers.all();
        peers.iter().for_each(|peer| peer.write_last());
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
