//! Periodic maintenance of a domain, and its one timer: deadlines of requests and leases, and what is to be done now and then.
//!
//! **Invariant.** While a request waits, this task runs; where it ends with the program's runtime, since the program wanted no
//! thread of the library's, the requests end too. Nobody else would end them: locks may be used from any runtime, and
//! outlive this one.

use std::sync::Arc;
use std::time::Duration;

use rm_core::runtime::Host;
use rm_core::time::Time;

use crate::context::NodeContext;

/// Pause between two sweeps, which let idle resources vanish.
const SWEEP: Duration = Duration::from_secs(1);
/// Longest pause between two sweeps of a client: it doubles while nothing is used.
const SWEEP_MAX: Duration = Duration::from_secs(16);
/// Longest time until a deadline that is waited for in a single sleep.
const FINAL_SLEEP_MAX: Duration = Duration::from_millis(250);

/// Runs until nobody uses the domain. `periodic_maintenance` is called about once a second.
pub(crate) fn run(context: &Arc<NodeContext>, periodic_maintenance: impl FnMut() + Send + 'static) {
    start(context, SWEEP, periodic_maintenance);
}

/// As [`run`] for a client, with longer pauses while nothing is used.
pub(crate) fn run_for_client(context: &Arc<NodeContext>) {
    start(context, SWEEP_MAX, || {});
}

fn start(
    context: &Arc<NodeContext>,
    pause_max: Duration,
    periodic_maintenance: impl FnMut() + Send + 'static,
) {
    // Made here, and not by the task: a runtime may end before it has run that.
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

/// A guard that ends the domain's requests when its timer ends: nobody would tell them that their time is over, and nobody read
/// what a server says. Before that it goes home, with the values that were written here.
struct Service(Arc<NodeContext>);

impl Service {
    async fn run(self, pause_max: Duration, mut periodic_maintenance: impl FnMut() + Send) {
        let context = &self.0;
        let mut pause = SWEEP;
        let mut sweep_at = context.now().after(pause);
        loop {
            // Not held while waiting, so that its memory is freed when its users let it go.
            let Some(domain) = context.domain() else {
                return;
            };
            let now = context.now();
            domain.on_deadline(now);
            if now >= sweep_at {
                let is_busy = domain.sweep_once();
                periodic_maintenance();
                pause = if is_busy {
                    SWEEP
                } else {
                    (2 * pause).min(pause_max)
                };
                sweep_at = now.after(pause);
            }
            let deadline = domain.next_deadline().unwrap_or(Time::MAX);
            drop(domain);
            let now = context.now();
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
        // Where it ended because nobody uses the domain, there is none.
        if let Some(domain) = self.0.domain() {
            domain.return_values();
            self.0.leave();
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
