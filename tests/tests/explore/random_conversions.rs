//! Random conversions on random conflict tables, compared with a reference that knows only the
//! table and the modes of the holders.

use rm_core::error::Denied;
use rm_core::id::TypeId;
use rm_core::modes::{DeclaredType, ModeDescription, ModeTable};
use rm_core::policy::Policy;
use rm_core::runtime::WaitMode;
use rm_core::testing::cluster::{Asked, Cluster};
use rm_core::testing::explore::Tree;
use rm_core::testing::random::Random;
use rm_tests::exploration::is_long;

const HOLDERS_MAX: usize = 6;
const ROUNDS: usize = 150;

#[derive(Clone, Copy, Debug)]
struct Holder {
    request: Asked,
    mode: usize,
    /// The target of the holder's waiting conversion.
    target: Option<usize>,
}

/// The holders of one lock, on the nodes of a tree.
struct Holders {
    random: Random,
    table: ModeTable,
    lock_type: DeclaredType,
    cluster: Cluster<DeclaredType>,
    holders: Vec<Holder>,
}

impl Holders {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let (modes, density) = (2 + random.index(9), 10 + random.below(50));
        let cells: Vec<_> = (0..256).map(|_| random.below(100) < density).collect();
        let describe = |row: usize| ModeDescription {
            name: format!("M{row}"),
            is_read_only: row % 2 == 1,
            conflicts: (0..modes)
                .map(|column| u16::from(cells[row.max(column) * 16 + row.min(column)]) << column)
                .sum(),
        };
        let table = ModeTable((0..modes).map(describe).collect());
        let lock_type = DeclaredType::new(TypeId(6_202), "random", &table).expect("a valid table");

        let trees = [Tree::star(4), crate::tree(), crate::deep_tree()];
        let tree = trees[random.index(trees.len())].clone();
        let policy = random.pick(&[Policy::Exact, Policy::Max, Policy::default()]);
        Self {
            cluster: Cluster::new(&lock_type, tree, policy),
            random,
            table,
            lock_type,
            holders: Vec::new(),
        }
    }

    /// Returns the holders whose modes exclude the conversion of holder `waiter`.
    fn blockers(&self, waiter: usize) -> impl Iterator<Item = usize> {
        let target = self.holders[waiter].target;
        (0..self.holders.len()).filter(move |&other| {
            let excludes =
                |target: usize| self.table.0[target].conflicts_with(self.holders[other].mode);
            other != waiter && target.is_some_and(excludes)
        })
    }

    fn is_in_cycle(&self, start: usize) -> bool {
        let (mut reached, mut open) = (Vec::new(), vec![start]);
        while let Some(waiter) = open.pop() {
            let new: Vec<_> = self
                .blockers(waiter)
                .filter(|it| !reached.contains(it))
                .collect();
            reached.extend(&new);
            open.extend(new);
        }
        reached.contains(&start)
    }

    fn add_holder(&mut self) {
        let mode = self.random.index(self.table.0.len());
        let node = self.random.index(self.cluster.size());
        let request = self.cluster.try_acquire(node, self.lock_type.level(mode));
        self.cluster.settle();
        if self.cluster.holds(request) {
            self.holders.push(Holder {
                request,
                mode,
                target: None,
            });
        }
    }

    /// Starts a conversion, and delivers some of the messages in flight.
    fn start_conversion(&mut self, holder: usize) {
        let target = self.random.index(self.table.0.len());
        let Holder {
            request,
            target: None,
            ..
        } = self.holders[holder]
        else {
            return;
        };
        self.holders[holder].target = Some(target);
        self.cluster
            .convert(request, self.lock_type.level(target), WaitMode::Forever);

        for _ in 0..self.random.index(60) {
            let [from, to] = [(); 2].map(|()| self.random.index(self.cluster.size()));
            if self.cluster.in_flight(from, to) > 0 {
                self.cluster.deliver(from, to);
            }
        }
    }

    /// Delivers all messages and compares the outcomes with the reference. Returns the number of
    /// reported deadlocks.
    fn settle(&mut self) -> usize {
        self.cluster.settle();

        let mut deadlocks = 0;
        for (index, holder) in self.holders.iter().enumerate() {
            if let Some(why) = holder.target.and(self.cluster.denial(holder.request)) {
                assert!(matches!(why, Denied::WouldDeadlock { .. }), "{why:?}");
                assert!(
                    self.is_in_cycle(index),
                    "false deadlock of {index}: {:?}",
                    self.holders
                );
                deadlocks += 1;
            }
        }

        for holder in &mut self.holders {
            if !self.cluster.waits(holder.request) {
                let is_granted = self.cluster.denial(holder.request).is_none();
                holder.mode = holder
                    .target
                    .take()
                    .filter(|_| is_granted)
                    .unwrap_or(holder.mode);
            }
        }
        for index in 0..self.holders.len() {
            assert!(
                !self.is_in_cycle(index),
                "unreported deadlock: {:?}",
                self.holders
            );
        }
        deadlocks
    }

    /// Makes a random change. Returns the number of reported deadlocks.
    fn play_round(&mut self) -> usize {
        if self.random.index(HOLDERS_MAX) >= self.holders.len() {
            self.add_holder();
            return 0;
        }

        let chosen = self.random.index(self.holders.len());
        match self.random.index(8) {
            0 => self
                .cluster
                .release(self.holders.swap_remove(chosen).request),
            1 if self.holders[chosen].target.take().is_some() => {
                self.cluster.cancel(self.holders[chosen].request);
            }
            _ => {
                for offset in 0..=self.random.index(4) {
                    self.start_conversion((chosen + offset) % self.holders.len());
                }
            }
        }
        self.settle()
    }

    /// Releases each hold when it has no waiting conversion. Every conversion must then end.
    fn drain(&mut self) {
        while let Some(idle) = self
            .holders
            .iter()
            .position(|holder| holder.target.is_none())
        {
            self.cluster.release(self.holders.swap_remove(idle).request);
            self.settle();
        }
        assert!(
            self.holders.is_empty(),
            "stuck: {:?}\n{}",
            self.holders,
            self.cluster
        );
    }
}

#[test]
fn conversion_fails_exactly_if_holders_wait_for_each_other() {
    let tables = if is_long() { 5_000 } else { 300 };
    let first = rm_core::testing::fresh_seed();
    let mut deadlocks = 0;
    for seed in (0..tables).map(|offset| first.wrapping_add(offset)) {
        println!("RM_SEED={seed}");
        let mut holders = Holders::new(seed);
        deadlocks += (0..ROUNDS).map(|_| holders.play_round()).sum::<usize>();
        holders.drain();
    }
    println!("{deadlocks} deadlocks, each with a cycle");
    assert!(deadlocks > 100, "the run must contain real deadlocks");
}

/// Two holders take turns in a mode that excludes the target of a third. All three have passed a
/// conversion that waits for their holds.
#[test]
fn conversions_that_pass_the_same_one_do_not_starve_each_other() {
    use rm_dlm::Mode::{Cr, Cw, Ex, Pr};
    use rm_tests::six_mode::{CAPITAL, SIX_MODES};
    let level = |mode: rm_dlm::Mode| mode.level(&CAPITAL);

    let mut cluster = Cluster::star(&SIX_MODES, 4);
    let modes = [(1, Cw), (2, Cr), (3, Cr), (4, Cr)];
    let [mut writer, mut next, reader, oldest] =
        modes.map(|(node, mode)| cluster.acquire(node, level(mode)));
    cluster.settle();
    for (holder, target) in [(oldest, Ex), (reader, Pr)] {
        cluster.convert(holder, level(target), WaitMode::Forever);
        cluster.settle();
    }

    for _ in 0..4 {
        if cluster.waits(reader) {
            cluster.convert(next, level(Cw), WaitMode::Forever);
            cluster.settle();
            cluster.reduce(writer, &Cr.shares(&CAPITAL));
            cluster.settle();
            (writer, next) = (next, writer);
        }
    }
    assert!(!cluster.waits(reader) && cluster.denial(reader).is_none());
}
