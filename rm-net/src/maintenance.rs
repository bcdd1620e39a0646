//! Periodic maintenance of a domain, and its one timer: deadlines of requests, and what is to be done now and then.
//!
//! **Invariant.** While a request waits, this task runs; where it ends with the program's runtime, since the program wanted no
//! thread of the library's, the requests end too. Nobody else would end them: locks may be used from any runtime, and
//! outlive this one.

use std::sync::Arc;
use std::time::Duration;

use rm_core::runtime::Host;

use crate::context::NodeContext;

/// Pause between two sweeps, which let idle resources vanish.
const SWEEP: Duration = Duration::from_secs(1);
/// Longest pause between two sweeps of a client: it doubles while nothing is used.
const SWEEP_MAX: Duration = Duration::from_secs(16);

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
            let due = domain.next_deadline().unwrap_or(sweep_at).min(sweep_at);
            drop(domain);
            tokio::select! {
                () = tokio::time::sleep(due.since(context.now())) => {}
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
