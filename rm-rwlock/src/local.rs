//! Process-local locks, which `RwLock::default` creates without any node or server.
//!
//! Process-local locks have their own domain. A background thread handles timeouts and evicts
//! unused locks. It starts when the first process-local lock is created.

use core::pin::pin;
use core::sync::atomic::{AtomicU64, Ordering};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use rm_core::driver::Driver;
use rm_core::id::{Incarnation, PeerId};
use rm_core::item::Item;
use rm_core::owner::Settings;
use rm_core::runtime::{AcquireError, Domain, DomainSettings, Host, Role};
use rm_core::time::Time;
use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::credit::RwLockType;
use crate::lock::RwLock;

/// Interval between sweeps for unused locks.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A poll count high enough to exhaust tokio's cooperative budget, which allows 128 operations each
/// time that a task runs.
const BUDGET_POLLS: u32 = 1_024;

/// The domain of all process-local locks, or `None` if its background thread could not be started.
static LOCAL: ProcessLocal<Option<Domain>> = ProcessLocal::new(|| start_domain().ok());

/// Creates a new anonymous lock that works only within this process, like tokio's locks. Use it in
/// tests and for data that other processes do not share. As with tokio's locks,
/// [`blocking`](crate::Request::blocking) panics in an async task.
///
/// A forked child cannot use the locks that it inherits, but it can create new ones.
///
/// # Examples
///
/// ```
/// use rm_net::Guarded;
///
/// #[derive(Default)]
/// struct State {
///     all: Guarded<Vec<u8>>,
/// }
/// # rm_net::framework::runtime::block_on(async {
/// State::default().all.write().await?.push(1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
impl Default for RwLock {
    fn default() -> Self {
        if let Some((domain, name)) = model_domain_and_name() {
            return Self::new(&domain, name);
        }

        static NEXT: AtomicU64 = AtomicU64::new(1);
        // Relaxed is enough, because the numbers only need to be unique.
        let number = NEXT.fetch_add(1, Ordering::Relaxed);

        match &*LOCAL {
            Some(domain) => Self::new(domain, number.to_string()),
            None => Self::refused(AcquireError::ShuttingDown),
        }
    }
}

/// Returns the domain and the name for a new lock if a model is running. Such a lock must not
/// outlive one execution of the model.
#[cfg(not(any(rm_loom, rm_shuttle)))]
fn model_domain_and_name() -> Option<(Domain, String)> {
    Some(rm_core::monitor::current()?.local_lock())
}

#[cfg(any(rm_loom, rm_shuttle))]
fn model_domain_and_name() -> Option<(Domain, String)> {
    Some((RwLockType::register(rm_core::doc::domain()), "local".into()))
}

/// Creates the domain of the process-local locks, and starts its timer thread.
fn start_domain() -> std::io::Result<Domain> {
    let clock = Arc::new(LocalClock {
        started: Instant::now(),
        is_rearmed: Mutex::new(false),
        rearmed: Condvar::new(),
    });

    let name = "this process";
    let owner = Settings::default().with_incarnation(Incarnation::default(), name);
    let settings = DomainSettings::new(name, owner);
    let role = Role::Root {
        epoch: 1,
        grace: false,
    };
    let host = Arc::clone(&clock) as Arc<dyn Host>;
    let domain = Domain::new(settings, role, host).with_type(RwLockType::default());

    let timer_domain = domain.clone();
    rm_process::spawn_thread("rm-local", move || clock.run_timers(&timer_domain))?;
    Ok(domain)
}

/// The local domain's clock, with a condition variable that wakes its timer thread.
struct LocalClock {
    started: Instant,
    /// Whether the timer thread must recompute its next deadline.
    is_rearmed: Mutex<bool>,
    rearmed: Condvar,
}

impl LocalClock {
    /// Runs the timer loop for the lifetime of the process.
    fn run_timers(&self, domain: &Domain) {
        let mut sweep_at = self.now().after(SWEEP_INTERVAL);
        loop {
            let now = self.now();
            Driver::of(domain).on_deadline(now);

            if now >= sweep_at {
                Driver::of(domain).sweep();
                sweep_at = now.after(SWEEP_INTERVAL);
            }

            // A deadline that is added after this read sets `is_rearmed`, which ends the wait.
            let deadline = Driver::of(domain).next_deadline();
            let due = deadline.unwrap_or(sweep_at).min(sweep_at);
            let is_rearmed = self.is_rearmed.lock().unpoisoned();
            let timeout = due.since(self.now());
            let waited = self
                .rearmed
                .wait_timeout_while(is_rearmed, timeout, |is_rearmed| !*is_rearmed);
            let (mut is_rearmed, _) = waited.unpoisoned();
            *is_rearmed = false;
        }
    }
}

impl Host for LocalClock {
    fn now(&self) -> Time {
        Time::ZERO.after(self.started.elapsed())
    }

    fn stamp_now(&self) -> Time {
        self.now()
    }

    // The domain has no peers, so it never sends a message.
    fn queue(&self, _: PeerId, _: Item) {}

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {
        *self.is_rearmed.lock().unpoisoned() = true;
        self.rearmed.notify_one();
    }

    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        // Poll an uncontended tokio lock, which is pending only if the task has exhausted tokio's
        // cooperative scheduling budget.
        let free = tokio::sync::RwLock::const_new(());
        pin!(free.read()).poll(cx).map(drop)
    }

    fn may_block(&self) -> bool {
        // Only a tokio task has a limited cooperative scheduling budget. If repeated polling
        // exhausts the budget, the caller is an async task and must not block.
        let mut cx = Context::from_waker(Waker::noop());
        (0..BUDGET_POLLS).all(|_| self.poll_proceed(&mut cx).is_ready())
    }
}
