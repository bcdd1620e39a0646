//! The warnings that qualify a pass. Each one has a row in docs/reference/models.md.

/// A warning about something that the tasks did, and that the search could not examine.
pub(super) type BlindSpot = &'static str;

pub(super) const NO_SHARED_DATA: BlindSpot = "no task used `Shared` data, so the model cannot see \
    a race on your store";

pub(super) const ABANDONED_UPDATE: BlindSpot = "a future of `update_async` was dropped in flight, \
    and its request could not arrive late; use `send_update`";

pub(super) const SYNCHRONOUS_ACCESS: BlindSpot = "a task of `tokio::spawn` accessed `Shared` data \
    without an `.await`, where it cannot be preempted; use `read_async` and `send_update`";

pub(super) const BLOCKING_CLOSURE: BlindSpot = "the closures of `spawn_blocking` ran without being \
    preempted";

pub(super) const ENDLESS_SPAWNED_TASK: BlindSpot = "a task of `tokio::spawn` was still working \
    when an execution ended, so its later steps did not run";

pub(super) const UNFINISHED_REQUEST: BlindSpot = "a task that need not end was still waiting for a \
    lock when an execution ended; unless it is a standby, it may be deadlocked";

pub(super) const RETRY_LOOP: BlindSpot = "a task retried a lock without giving up, and a time \
    limit on a clock of `std` would not have expired; use `tokio::time::Instant` for such a \
    limit";

pub(super) const UNKNOWN_NODE: BlindSpot = "the node of a task of `tokio::spawn` is unknown, so \
    the task may have survived a crash; spawn it from a task of its node";

pub(super) const LONG_DISRUPTION: BlindSpot = "a loop kept running during a slow task or an \
    outage, and the search reached its bound; it tried all orders only for the first 3 \
    repetitions, and ran at most 64";

pub(super) const BEYOND_LOOM: BlindSpot = "loom examined its types only in three tasks, and for \
    2,000 steps";

pub(super) const LOCAL_BUDGET: BlindSpot = "the budget for local steps ran out, so some \
    preemptions after a release or at tokio's types were not tried; set a `time_limit`, or use \
    fewer tasks";

pub(super) const LOCAL_RANDOMNESS: BlindSpot = "the code made a random choice after a local step; \
    add `biased;` to each `select!`";

pub(super) const NOTICED_STEP: BlindSpot = "an execution failed, but perhaps only because the code \
    noticed the forced yield or pause of a local step; avoid `now_or_never` and `task_local!`, and \
    make the branches of `select!` and `timeout` cancel safe";

pub(super) const LOCKED_HANDOVER: BlindSpot = "a task could not be preempted after a release or a \
    wakeup; unlock any mutex of `std` or `RefCell` first, and run the model on Linux with glibc";

pub(super) const SPAWNED_AWAIT: BlindSpot = "a task of `tokio::spawn` awaited tokio's types, where \
    only some orders can be tried; also run its function with `Node::spawn`";

pub(super) const SPAWNED_RELEASE: BlindSpot = "a task of `tokio::spawn` continued after a release, \
    where another task of its node could have overtaken it; also run its function with \
    `Node::spawn`";

pub(super) const SPAWNED_STEP: BlindSpot = "a task of `tokio::spawn` used a mutex or an atomic, \
    where it cannot be preempted; also run its function with `Node::spawn`";

pub(super) const CRASHED_HOLDER: BlindSpot = "a crashed task held a mutex that other code needed, \
    so that execution was abandoned; keep data that outlives a node in `Shared`";

pub(super) const UNREADABLE_BUDGET: BlindSpot = "this version of tokio hides its cooperative \
    budget, so awaits of tokio's types were not steps; update `rm-loom`, or use tokio 1.54";

pub(super) const HIDDEN_TIMERS: BlindSpot = "this version of tokio hides the timers of spawned \
    tasks, so no delay ended between two of them; run `cargo update tokio`, and avoid 1.52 to 1.53.2";

pub(super) const UNCONSTRAINED: BlindSpot = "tasks had no cooperative budget, so their awaits of \
    tokio's types were not steps; use a plain `#[test]`, and avoid `unconstrained`";

pub(super) const SHORT_DELAY: BlindSpot = "under loom, a task that is not at an `.await` can be \
    slow for only one timer; use `read_async` and `send_update`";
