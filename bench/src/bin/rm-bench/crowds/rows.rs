//! The workloads of the crowd check, with their limits.
//!
//! Messages must not grow with the queue, except for byte ranges and lock transactions. Each floor
//! is 93% of the throughput that its row had when the row was added. For a semaphore's long queue
//! with agents or timeouts, it is 93% of the throughput with increments.

use super::workload::{Subject, Workload};

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) workload: Workload,
    pub(super) limits: Limits,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The maximum number of messages for each request.
    pub(super) messages: f64,
    /// The minimum number of requests in a simulated second.
    pub(super) rate: f64,
}

impl Row {
    fn new(name: impl Into<String>, workload: Workload, (messages, rate): (f64, f64)) -> Self {
        Self {
            name: name.into(),
            workload,
            limits: Limits { messages, rate },
        }
    }
}

/// Returns the rows of full semaphores in several deployments.
#[rustfmt::skip]
pub(super) fn deployments() -> Vec<Row> {
    let full = |permits| Workload::of(Subject::Semaphore { permits });
    vec![
        Row::new("3 × 8 tasks, 10 permits",
            Workload { requests: 1_000, ..full(10) },
            (5.0, 463.0)),
        Row::new("3 × 80 tasks, 100 permits",
            Workload { requests: 200, ..full(10).tenfold() },
            (5.0, 4_614.0)),
        Row::new("30 × 8 tasks, 100 permits",
            Workload { clients: 30, requests: 1_000, ..full(100) },
            (5.0, 4_701.0)),
        Row::new("300 × 2 tasks, 100 permits",
            Workload { clients: 300, tasks: 2, ..full(100) },
            (5.0, 4_670.0)),
        Row::new("300 × 2 tasks, 400 permits",
            Workload { clients: 300, tasks: 2, ..full(400) },
            (5.0, 20_889.0)),
        Row::new("30 × 8 tasks, 100 permits, holds of 1 s",
            Workload { clients: 30, hold: 1_000_000, ..full(100) },
            (10.0, 89.0)),
        Row::new("12 × 8 tasks, 20 permits, 3 agents",
            Workload { clients: 12, agents: 3, requests: 200, ..full(20) },
            (10.0, 916.0)),
        Row::new("12 × 8 tasks, 20 permits, 10% tries",
            Workload { clients: 12, tries: 10, ..full(20) },
            (5.0, 1_037.0)),
        Row::new("3 × 80 tasks, 100 permits, slow links",
            Workload { delay: 1_000, requests: 1_000, ..full(10).tenfold() },
            (6.0, 4_470.0)),
        Row::new("short holds, agents",
            Workload {
                tasks: 16, agents: 2, tries: 10, hold: 100, pause: 300, requests: 3_000,
                ..full(8)
            },
            (9.0, 25_518.0)),
        Row::new("short holds, rarely full",
            Workload {
                hold: 100, pause: 900, delay: 250, requests: 20_000,
                ..full(10).tenfold()
            },
            (0.3, 222_520.0)),
    ]
}

/// Returns the rows of a semaphore.
#[rustfmt::skip]
pub(super) fn permits() -> Vec<Row> {
    [
        variants("semaphore", waiting(Subject::Semaphore { permits: 9 }),
            [(5.0, 411.0), (5.0, 4_150.0), (10.0, 407.0), (10.0, 4_031.0)]),
        variants("semaphore, timeouts", expiring(Subject::Semaphore { permits: 9 }),
            [(5.0, 496.0), (5.0, 4_706.0), (10.0, 485.0), (10.0, 4_756.0)]),
    ].concat()
}

/// Returns the rows of the read-write lock.
#[rustfmt::skip]
pub(super) fn read_write_locks() -> Vec<Row> {
    [
        variants("1% writes", waiting(Subject::RwLock { writes: 1 }),
            [(0.6, 636.0), (0.8, 761.0), (0.8, 612.0), (0.8, 962.0)]),
        variants("25% writes", waiting(Subject::RwLock { writes: 25 }),
            [(2.5, 104.0), (2.8, 93.0), (4.6, 114.0), (5.0, 90.0)]),
        variants("25% writes, timeouts", expiring(Subject::RwLock { writes: 25 }),
            [(2.8, 597.0), (3.0, 4_582.0), (6.0, 569.0), (6.0, 4_597.0)]),
    ].concat()
}

/// Returns the rows of other queues for the read-write lock.
#[rustfmt::skip]
pub(super) fn readers() -> Vec<Row> {
    let readers = expiring(Subject::RwLock { writes: 0 });
    let rare_writes = waiting(Subject::RwLock { writes: 1 });
    [
        variants("upgradable readers", Workload { tasks: 2, ..waiting(Subject::Upgradable) },
            [(3.2, 48.0), (3.2, 47.0), (5.3, 47.0), (5.3, 48.0)]),
        variants("timeouts behind a writer", Workload { tasks: 5, is_held: true, ..readers },
            [(2.2, 531.0), (2.2, 5_324.0), (4.6, 519.0), (4.6, 5_236.0)]),
        variants("transactions", Workload { has_transactions: true, ..rare_writes },
            [(1.9, 636.0), (25.0, 761.0), (3.1, 612.0), (80.0, 954.0)]),
    ].concat()
}

/// Returns the rows of a read-write lock with many clients. At 1% writes, each of 300 clients loses
/// its cached share before it reads again, so nearly every request needs the server.
#[rustfmt::skip]
pub(super) fn fleets() -> Vec<Row> {
    [
        fleet("1% writes, 30 or 300 clients", waiting(Subject::RwLock { writes: 1 }),
            [(1.1, 887.0), (2.7, 1_381.0), (1.2, 885.0), (2.9, 3_118.0)]),
        fleet("25% writes, 30 or 300 clients", waiting(Subject::RwLock { writes: 25 }),
            [(3.2, 94.0), (3.2, 93.0), (5.0, 94.0), (5.0, 95.0)]),
    ].concat()
}

/// Returns the rows of byte ranges.
#[rustfmt::skip]
pub(super) fn byte_ranges() -> Vec<Row> {
    [
        variants("byte ranges", waiting(Subject::ByteRange),
            [(3.1, 271.0), (6.0, 430.0), (5.8, 281.0), (13.0, 332.0)]),
        variants("byte ranges, timeouts", expiring(Subject::ByteRange),
            [(2.8, 325.0), (6.5, 2_700.0), (5.9, 327.0), (13.0, 2_652.0)]),
    ].concat()
}

/// Returns the rows of the lock types with several modes.
#[rustfmt::skip]
pub(super) fn modes() -> Vec<Row> {
    [
        variants("path", lengthened(waiting(Subject::Path)),
            [(4.4, 71.0), (4.4, 75.0), (10.0, 75.0), (10.0, 75.0)]),
        variants("path, timeouts", lengthened(expiring(Subject::Path)),
            [(6.2, 591.0), (6.2, 5_613.0), (13.5, 595.0), (13.0, 5_630.0)]),
        variants("six modes", waiting(Subject::SixModes),
            [(4.6, 79.0), (4.0, 75.0), (9.3, 78.0), (6.8, 75.0)]),
        variants("six modes, timeouts", lengthened(expiring(Subject::SixModes)),
            [(5.1, 676.0), (5.4, 6_593.0), (11.5, 672.0), (12.0, 6_453.0)]),
        variants("table", waiting(Subject::Table),
            [(3.8, 59.0), (3.8, 61.0), (7.4, 57.0), (7.4, 59.0)]),
        variants("table, timeouts", expiring(Subject::Table),
            [(4.9, 634.0), (5.1, 6_164.0), (11.0, 622.0), (12.5, 7_542.0)]),
    ].concat()
}

/// Returns the rows of the types that hand out numbers.
#[rustfmt::skip]
pub(super) fn numbers() -> Vec<Row> {
    [
        variants("counter", waiting(Subject::Counter),
            [(1.9, 48.0), (2.3, 46.0), (3.3, 48.0), (4.1, 46.0)]),
        variants("counter, timeouts", expiring(Subject::Counter),
            [(3.9, 763.0), (5.1, 7_493.0), (7.5, 763.0), (10.7, 7_318.0)]),
        variants("sequence", waiting(Subject::Sequence),
            [(1.9, 48.0), (2.3, 46.0), (3.3, 48.0), (4.1, 46.0)]),
        variants("sequence, timeouts", expiring(Subject::Sequence),
            [(3.9, 763.0), (5.1, 7_493.0), (7.5, 763.0), (10.7, 7_318.0)]),
        variants("IDs", waiting(Subject::Ids),
            [(0.1, 969.0), (0.1, 9_442.0), (0.1, 969.0), (0.1, 9_525.0)]),
    ].concat()
}

/// Returns a short queue whose requests wait until they are granted.
const fn waiting(subject: Subject) -> Workload {
    // In a debug build, the ledger's checks are slow for many ranges.
    let tasks = if matches!(subject, Subject::ByteRange) {
        3
    } else {
        7
    };
    Workload {
        tasks,
        requests: 150,
        ..Workload::of(subject)
    }
}

/// Returns a short queue in which a request expires after little more than one hold.
const fn expiring(subject: Subject) -> Workload {
    Workload {
        timeout: Some(25_000),
        ..waiting(subject)
    }
}

/// Returns `workload` with ten times the requests. With few, the draw of modes decides the result.
const fn lengthened(mut workload: Workload) -> Workload {
    workload.requests *= 10;
    workload
}

/// Returns `short` and its tenfold queue, first directly and then behind two agents.
fn variants(name: &str, short: Workload, limits: [(f64, f64); 4]) -> Vec<Row> {
    pairs(name, short, short.tenfold(), limits)
}

/// Returns the rows of 30 and of 300 clients with one task each.
fn fleet(name: &str, base: Workload, limits: [(f64, f64); 4]) -> Vec<Row> {
    let with = |clients| Workload {
        clients,
        tasks: 1,
        requests: 600,
        ..base
    };
    pairs(name, with(30), with(300), limits)
}

/// Returns the rows of `short` and `long`, first directly and then behind two agents.
fn pairs(name: &str, short: Workload, long: Workload, limits: [(f64, f64); 4]) -> Vec<Row> {
    let workloads = [
        ("short", short),
        ("long", long),
        ("short, agents", Workload { agents: 2, ..short }),
        ("long, agents", Workload { agents: 2, ..long }),
    ];

    let row =
        |((variant, workload), limits)| Row::new(format!("{name}: {variant}"), workload, limits);
    workloads.into_iter().zip(limits).map(row).collect()
}
