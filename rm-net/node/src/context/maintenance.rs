//! A domain's single timer task, which handles request and lease deadlines and runs periodic
//! maintenance.
//!
//! **Invariant.** This task runs as long as any request is waiting. If the task runs on the
//! application's runtime (because the background thread is disabled) and that runtime shuts down,
//! all waiting requests fail. They would otherwise hang, because locks can be used from any runtime
//! and can outlive the one that runs this task.

use std::sync::Arc;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::time::Time;
use rm_process::Unpoisoned as _;

use crate::context::NodeContext;

/// Interval between sweeps, which evict idle resources.
const SWEEP: Duration = Duration::from_secs(1);
/// Maximum interval between a client's sweeps. The interval doubles while the client is idle.
const SWEEP_MAX: Duration = Duration::from_secs(16);
/// Minimum interval between a client's sweeps.
const SWEEP_MIN: Duration = Duration::from_millis(50);
/// If a deadline is at most this far away, the task waits for it with a single sleep.
const FINAL_SLEEP_MAX: Duration = Duration::from_millis(250);

/// Spawns the maintenance task, which runs until the domain is no longer used.
/// `periodic_maintenance` is called about once per second.
pub(crate) fn run(context: &Arc<NodeContext>, periodic_maintenance: impl FnMut() + Send + 'static) {
    start(context, SWEEP, periodic_maintenance);
}

/// Like [`run`], but for a client, which sweeps less often while it is idle.
pub(crate) fn run_for_client(context: &Arc<NodeContext>) {
    start(context, SWEEP_MAX, || {});
}

/// Like [`run_for_client`], but sweeps often enough to return credit soon after `idle_time`.
pub(crate) fn run_for_cache(context: &Arc<NodeContext>, idle_time: Duration) {
    start(context, (idle_time / 4).clamp(SWEEP_MIN, SWEEP_MAX), || {});
}

fn start(
    context: &Arc<NodeContext>,
    pause_max: Duration,
    periodic_maintenance: impl FnMut() + Send + 'static,
) {
    // Create the guard outside the task, because the runtime may shut down before it first polls
    // the task.
    let service = Service(Arc::clone(context));
    context
        .executor
        .spawn(service.run(pause_max, periodic_maintenance));
}

/// Returns how long to sleep if a deadline is `remaining` away on the lease clock.
///
/// A time service may slow the runtime's clock by 8 %, so a single long sleep could miss the
/// deadline by more than the safety margin of a lease.
fn sleep_for(remaining: Duration) -> Duration {
    if remaining > FINAL_SLEEP_MAX {
        remaining - remaining / 8
    } else {
        remaining
    }
}

/// A guard that fails the domain's requests when the timer task ends, because nothing would time
/// them out or read the server's responses afterwards. Before failing them, the guard sends locally
/// written values back to the server. It also disconnects, unless a client still has a guard.
struct Service(Arc<NodeContext>);

impl Service {
    async fn run(self, pause_max: Duration, mut periodic_maintenance: impl FnMut() + Send) {
        let context = &self.0;
        let mut pause = SWEEP.min(pause_max);
        let mut next_sweep = None;

        loop {
            // Do not keep a strong reference to the domain while sleeping, so that the domain is
            // freed when its users drop it.
            let Some(domain) = context.domain() else {
                return;
            };
            let work = context.timer_work.lock().unpoisoned();
            let now = Driver::of(&domain).now();
            Driver::of(&domain).on_deadline(now);

            let sweep_at = next_sweep.get_or_insert(now.after(pause));
            if pause > SWEEP && !Driver::of(&domain).may_delay_sweep() {
                pause = SWEEP;
                *sweep_at = now.after(pause).min(*sweep_at);
            }
            if now >= *sweep_at {
                let is_busy = Driver::of(&domain).sweep();
                periodic_maintenance();
                pause = if is_busy { SWEEP } else { 2 * pause }.min(pause_max);
                *sweep_at = now.after(pause);
            }
            drop(work);

            let deadline = Driver::of(&domain).next_deadline().unwrap_or(Time::MAX);
            let now = Driver::of(&domain).now();
            drop(domain);
            let pause = sleep_for(deadline.since(now)).min(sweep_at.since(now));
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = context.timer.notified() => {}
            }
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // The domain no longer exists if the task ended because the domain was unused.
        if let Some(domain) = self.0.domain() {
            Driver::of(&domain).return_values();

            // Another thread may still work under a guard, and learns of its loss only later.
            if self.0.client.get().is_some() && self.0.has_guard(&domain) {
                Driver::of(&domain).return_idle();
                self.0.peers.all().iter().for_each(|peer| peer.write_last());
            } else {
                self.0.leave();
            }
            domain.shut_down();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_runtime_clock_does_not_delay_a_distant_deadline() {
        let deadline = Duration::from_secs(15);
        let mut elapsed = Duration::ZERO;
        while elapsed < deadline {
            elapsed += sleep_for(deadline - elapsed).mul_f64(1.08);
        }
        let delay = elapsed - deadline;
        assert!(delay <= Duration::from_millis(20), "{delay:?}");
    }
}
