//! The workloads of the crowd check, with their limits.
//!
//! A semaphore's messages must not grow with its queue. For the other types, the limit is the count
//! of 0.1.5, which grows in some rows. Each floor is 93% of the throughput of 0.1.5. For a
//! semaphore's long queue with agents or timeouts, it is 93% of the throughput with increments.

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
            (33.0, 4_701.0)),
        Row::new("12 × 8 tasks, 20 permits, 3 agents",
            Workload { clients: 12, agents: 3, requests: 200, ..full(20) },
            (18.0, 916.0)),
        Row::new("12 × 8 tasks, 20 permits, 10% tries",
            Workload { clients: 12, tries: 10, ..full(20) },
            (12.0, 1_037.0)),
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
            [(1.9, 636.0), (25.0, 761.0), (3.1, 612.0), (190.7, 962.0)]),
        variants("25% writes", waiting(Subject::RwLock { writes: 25 }),
            [(5.8, 104.0), (5.0, 93.0), (14.1, 114.0), (12.1, 90.0)]),
        variants("25% writes, timeouts", expiring(Subject::RwLock { writes: 25 }),
            [(5.9, 597.0), (8.3, 4_582.0), (17.8, 569.0), (15.0, 4_597.0)]),
    ].concat()
}

/// Returns the rows of byte ranges.
#[rustfmt::skip]
pub(super) fn byte_ranges() -> Vec<Row> {
    [
        variants("byte ranges", waiting(Subject::ByteRange),
            [(3.1, 271.0), (6.0, 430.0), (5.8, 281.0), (16.4, 332.0)]),
        variants("byte ranges, timeouts", expiring(Subject::ByteRange),
            [(2.8, 325.0), (7.3, 2_700.0), (5.9, 327.0), (19.6, 2_652.0)]),
    ].concat()
}

/// Returns the rows of the lock types with several modes.
#[rustfmt::skip]
pub(super) fn modes() -> Vec<Row> {
    [
        variants("path", waiting(Subject::Path),
            [(5.9, 70.0), (5.6, 70.0), (13.8, 79.0), (13.1, 69.0)]),
        variants("path, timeouts", expiring(Subject::Path),
            [(8.4, 597.0), (10.8, 6_282.0), (23.4, 615.0), (37.2, 6_260.0)]),
        variants("six modes", waiting(Subject::SixModes),
            [(5.9, 79.0), (5.0, 75.0), (16.8, 78.0), (9.1, 75.0)]),
        variants("six modes, timeouts", expiring(Subject::SixModes),
            [(6.8, 682.0), (9.0, 6_667.0), (20.9, 664.0), (44.1, 8_290.0)]),
        variants("table", waiting(Subject::Table),
            [(4.1, 59.0), (4.4, 61.0), (9.3, 57.0), (9.1, 59.0)]),
        variants("table, timeouts", expiring(Subject::Table),
            [(6.1, 634.0), (8.4, 6_164.0), (21.2, 622.0), (34.1, 7_542.0)]),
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

/// Returns `short` and its tenfold queue, first directly and then behind two agents.
fn variants(name: &str, short: Workload, limits: [(f64, f64); 4]) -> Vec<Row> {
    let relayed = Workload { agents: 2, ..short };
    let workloads = [
        ("short", short),
        ("long", short.tenfold()),
        ("short, agents", relayed),
        ("long, agents", relayed.tenfold()),
    ];

    let row =
        |((variant, workload), limits)| Row::new(format!("{name}: {variant}"), workload, limits);
    workloads.into_iter().zip(limits).map(row).collect()
}
