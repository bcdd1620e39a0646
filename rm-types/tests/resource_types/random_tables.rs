//! Tests of random conflict tables against a reference that looks only at the table.

use core::task::Poll;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::modes::{DeclaredType, ModeDescription, ModeTable};
use rm_core::resource::ResourceType;
use rm_core::testing::random::Random;
use rm_core::testing::trial::{Deployment, Trial};
use rm_types::lock::OwnedLockRequest;
use rm_types::{Lock, OwnedLockGuard};

use crate::conflict_tables::{poll, run};

const TABLES: u64 = 30;

/// Three clients that use one lock of a random table.
struct Bench {
    random: Random,
    table: ModeTable,
    declared: DeclaredType,
    network: Deployment,
    locks: [Lock<DeclaredType>; 3],
    held: Vec<(usize, OwnedLockGuard<DeclaredType>)>,
    /// The waiting requests, oldest first.
    waiting: Vec<(usize, Box<OwnedLockRequest<DeclaredType>>)>,
    /// The highest token of a hold that has ended, for each mode.
    ended: [u64; 16],
}

impl Bench {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let (count, density) = (2 + random.index(15), 5 + random.below(70));
        let cells: Vec<_> = (0..256).map(|_| random.below(100) < density).collect();
        let mode = |a: usize| ModeDescription {
            name: format!("M{a}"),
            is_read_only: a % 2 == 1,
            conflicts: (0..count)
                .map(|b| u16::from(cells[a.max(b) * 16 + a.min(b)]) << b)
                .sum(),
        };
        let table = ModeTable((0..count).map(mode).collect());
        let declared = DeclaredType::new(TypeId(6_100), "random", &table).expect("valid");
        let mut network = Deployment::new(&Trial::new(declared));
        let key = ResourceKey::new(b"x").expect("a name");
        let locks =
            ["a", "b", "c"].map(|it| Lock::of_type(&network.connect(it), declared.id(), &key));
        Self {
            random,
            table,
            declared,
            network,
            locks,
            held: Vec::new(),
            waiting: Vec::new(),
            ended: [0; 16],
        }
    }

    fn conflict(&self, one: usize, other: usize) -> bool {
        self.table.0[one].conflicts_with(other)
    }

    fn is_free_for(&self, mode: usize) -> bool {
        self.held.iter().all(|(it, _)| !self.conflict(*it, mode))
    }

    fn any_mode(&mut self) -> usize {
        self.random.index(self.table.0.len())
    }

    fn any_guard(&mut self) -> Option<(usize, OwnedLockGuard<DeclaredType>)> {
        let at = self.random.index(self.held.len().max(1));
        let (mode, guard) = (at < self.held.len()).then(|| self.held.swap_remove(at))?;
        self.ended[mode] = self.ended[mode].max(guard.fence());
        Some((mode, guard))
    }

    fn add_guard(&mut self, mode: usize, guard: OwnedLockGuard<DeclaredType>) {
        assert!(self.is_free_for(mode), "M{mode} conflicts with a holder");
        let rivals = (0..16).filter(|&it| self.conflict(mode, it));
        assert!(
            rivals.map(|it| self.ended[it]).all(|it| it < guard.fence()),
            "M{mode} has a stale token"
        );
        self.held.push((mode, guard));
    }

    /// Delivers all messages, and checks that exactly the requests with a reason to wait do so.
    fn settle(&mut self) {
        self.network.settle();
        for (mode, mut request) in core::mem::take(&mut self.waiting) {
            match poll(&mut request) {
                Poll::Ready(guard) => self.add_guard(mode, guard.expect("granted")),
                Poll::Pending => self.waiting.push((mode, request)),
            }
        }
        for (at, (mode, _)) in self.waiting.iter().enumerate() {
            let is_behind = self.waiting[..at]
                .iter()
                .any(|(it, _)| self.conflict(*it, *mode));
            assert!(
                is_behind || !self.is_free_for(*mode),
                "M{mode} waits without a reason"
            );
        }
    }
}

fn each_bench(steps: usize, step: impl Fn(&mut Bench)) {
    let first = rm_core::testing::fresh_seed();
    for seed in (0..TABLES).map(|it| first.wrapping_add(it)) {
        println!("RM_SEED={seed}");
        let mut bench = Bench::new(seed);
        for _ in 0..steps {
            bench.network.tick();
            step(&mut bench);
        }
    }
}

#[test]
fn request_waits_only_for_conflicting_holders_and_older_requests() {
    each_bench(100, |bench| {
        if bench.random.index(12) >= bench.held.len() + bench.waiting.len() {
            let mode = bench.any_mode();
            let lock = &bench.locks[bench.random.index(3)];
            let mut request = Box::new(lock.acquire_owned(bench.declared.level(mode)));
            let is_behind = bench
                .waiting
                .iter()
                .any(|(it, _)| bench.conflict(*it, mode));
            let held = bench.held.len();
            match poll(&mut request) {
                Poll::Ready(guard) => bench.add_guard(mode, guard.expect("granted")),
                Poll::Pending => bench.waiting.push((mode, request)),
            }
            bench.settle();
            assert!(
                !is_behind || bench.held.len() == held,
                "M{mode} overtakes a request"
            );
        } else if bench.random.one_in(8) && !bench.waiting.is_empty() {
            drop(
                bench
                    .waiting
                    .remove(bench.random.index(bench.waiting.len())),
            );
        } else {
            bench.any_guard();
        }
        bench.settle();
    });
}

#[test]
fn tries_and_conversions_succeed_exactly_when_the_table_allows_them() {
    each_bench(100, |bench| {
        let mode = bench.any_mode();
        let level = bench.declared.level(mode);
        let chosen = bench.random.one_in(2).then(|| bench.any_guard()).flatten();
        let is_free = bench.is_free_for(mode);
        let Some((from, mut guard)) = chosen else {
            let request = bench.locks[bench.random.index(3)].try_acquire_owned(level);
            let outcome = run(&mut bench.network, request);
            assert_eq!(outcome.is_ok(), is_free, "M{mode}");
            return outcome.into_iter().for_each(|it| bench.add_guard(mode, it));
        };
        let [old, new] = [from, mode].map(|it| &bench.table.0[it]);
        let is_weaker = new.conflicts & !old.conflicts == 0
            && new.conflicts != old.conflicts
            && (new.is_read_only || !old.is_read_only);
        let is_changed = if is_weaker {
            guard.downgrade(level).map(|()| true).expect("a downgrade")
        } else if bench.random.one_in(2) {
            return;
        } else {
            let outcome = run(&mut bench.network, guard.try_convert(level));
            assert_eq!(outcome.is_ok(), is_free, "M{from} to M{mode}");
            is_free
        };
        bench
            .held
            .push((if is_changed { mode } else { from }, guard));
    });
}

/// Nodes that run different versions must derive the same credit from the same table.
#[test]
fn general_layout_is_stable() {
    let rows = [0b0_0010, 0b1_0101, 0b0_1010, 0b0_0100, 0b1_0010]
        .into_iter()
        .enumerate();
    let table = rows.map(|(at, conflicts)| ModeDescription {
        name: format!("M{at}"),
        is_read_only: at == 0,
        conflicts,
    });
    let table = ModeTable(table.collect());
    let declared = DeclaredType::new(TypeId(6_101), "stable", &table).expect("valid");
    let capital = declared.capital(&ResourceKey::new(b"x").expect("a name"));
    let levels = (0..5).map(|mode| DeclaredType::encode_level(&declared.level(mode), &capital));
    let hex = |level: rm_core::credit::Opaque| {
        level
            .0
            .iter()
            .map(|it| format!("{it:02x}"))
            .collect::<Vec<_>>()
            .concat()
    };
    assert_eq!(
        levels.map(hex).collect::<Vec<_>>(),
        [
            "010003a08d0601000000fe0002",
            "03a08d0603a08d0603a08d060300fc0002",
            "010003a08d0603a08d060000fc0002",
            "0100010003a08d060200fd0002",
            "069ac593dbbf7403a08d0601000000fe0002"
        ]
    );
}
