//! Locks of this process that no node knows: those that `Default` gives.
//!
//! They live in a domain of their own. One thread sees to time-outs, and to it that locks vanish which nobody uses any more. It
//! starts with the first such lock.

use core::pin::pin;
use core::sync::atomic::{AtomicU64, Ordering};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Instant;

use rm_core::id::{Party, PeerId};
use rm_core::owner::Settings;
use rm_core::runtime::{AcquireError, Domain, DomainSettings, Host, Role};
use rm_core::session::packet::Item;
use rm_core::time::Time;
use rm_process::{ProcessLocal, Unpoisoned as _};

use crate::credit::RwLockType;
use crate::lock::RwLock;

/// Pause between two looks for what is no longer used.
const SWEEP: Duration = Duration::from_secs(1);

/// More steps than a task of `tokio` has in one turn: it has 128.
const TURN_MAX: u32 = 1_024;

/// `None` where the system gives no thread.
static LOCAL: ProcessLocal<Option<Domain>> = ProcessLocal::new(|| start().ok());

/// A lock of its own, which nobody else has a name for: it works within this process alone, as those of `tokio` do. For tests, and
/// for what is not shared with other processes. As there, [`blocking`](crate::Request::blocking) panics in a task.
///
/// A forked child cannot use the locks that it inherits, but it can create new ones.
///
/// ```
/// use rm_rwlock::guarded::Guarded;
///
/// #[derive(Default)]
/// struct State {
///     all: Guarded<Vec<u8>>,
/// }
/// State::default().all.write().blocking()?.push(1);
/// # Ok::<(), rm_rwlock::AcquireError>(())
/// ```
impl Default for RwLock {
    fn default() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        // Relaxed: only that they differ counts.
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        match &*LOCAL {
            Some(domain) => Self::new(domain, number.to_string()),
            None => Self::refused(AcquireError::ShuttingDown),
        }
    }
}

fn start() -> std::io::Result<Domain> {
    let clock = Arc::new(LocalClock {
        started: Instant::now(),
        is_rearmed: Mutex::new(false),
        rearmed: Condvar::new(),
    });
    let name = "this process";
    let owner = Settings::default().with_party(Party::default(), name);
    let settings = DomainSettings::new(name, owner);
    let role = Role::Root {
        epoch: 1,
        grace: false,
    };
    let host = Arc::clone(&clock) as Arc<dyn Host>;
    let domain = Domain::new(settings, role, host).with_type(RwLockType::default());
    let kept = domain.clone();
    let thread = thread::Builder::new().name("rm-local".into());
    thread.spawn(move || clock.keep(&kept))?;
    Ok(domain)
}

/// The time of the process, and who waits for it to pass.
struct LocalClock {
    started: Instant,
    is_rearmed: Mutex<bool>,
    rearmed: Condvar,
}

impl LocalClock {
    /// Runs as long as the process.
    fn keep(&self, domain: &Domain) {
        let mut sweep_at = self.now().after(SWEEP);
        loop {
            let now = self.now();
            domain.on_deadline(now);
            if now >= sweep_at {
                domain.sweep();
                sweep_at = now.after(SWEEP);
            }
            let due = domain.next_deadline().unwrap_or(sweep_at).min(sweep_at);
            let is_rearmed = self.is_rearmed.lock().unpoisoned();
            let pause = due.since(self.now());
            let waited = self
                .rearmed
                .wait_timeout_while(is_rearmed, pause, |is_rearmed| !*is_rearmed);
            *waited.unpoisoned().0 = false;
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

    fn queue(&self, _: PeerId, _: Item) {}

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {
        *self.is_rearmed.lock().unpoisoned() = true;
        self.rearmed.notify_one();
    }

    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        // It is free, so it waits for nothing but the task's turn.
        let free = tokio::sync::RwLock::const_new(());
        pin!(free.read()).poll(cx).map(drop)
    }

    fn may_block(&self) -> bool {
        // The turns of a task come to an end, those of another thread do not.
        let mut cx = Context::from_waker(Waker::noop());
        (0..TURN_MAX).all(|_| self.poll_proceed(&mut cx).is_ready())
    }
}
