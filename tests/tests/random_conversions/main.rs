//! Random conversions of each kind of resource type, compared with a reference that knows only the
//! modes of the holders and which modes conflict. Some conversions wait their turn among new
//! requests, and most belong to lock transactions.

use rm_core::error::Denied;
use rm_core::message::BlockerKind;
use rm_core::owner::Precedence;
use rm_core::owner::Thresholds;
use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::runtime::WaitMode;
use rm_core::testing::cluster::{Asked, Cluster};
use rm_core::testing::explore::Tree;
use rm_core::testing::random::Random;
use rm_core::testing::thresholds_for;
use rm_tests::exploration::is_long;
use rm_tests::trees::{deep_tree, tree};

use rm_tests::random_modes::{self, Modes};

const HOLDERS_MAX: usize = 6;
const WAITERS_MAX: usize = 2;
const ROUNDS: usize = 150;

#[derive(Clone, Copy, Debug)]
struct Holder {
    request: Asked,
    mode: usize,
    /// The target of the holder's waiting conversion.
    target: Option<usize>,
    precedence: Precedence,
    wait_mode: WaitMode,
    /// The age of the holder's lock transaction. A larger number is younger.
    transaction: Option<u64>,
}

/// The outcomes of conversions.
#[derive(Debug, Default)]
struct Tally {
    conversions: usize,
    /// The denials that claim a cycle.
    deadlocks: usize,
    /// The other denials.
    undecided: usize,
}

/// The holders of one lock, on the nodes of a tree.
struct Holders<'a, T: ResourceType> {
    random: Random,
    modes: Modes<T>,
    cluster: Cluster<T>,
    holders: Vec<Holder>,
    /// The new requests that are still waiting.
    waiters: Vec<Holder>,
    tally: &'a mut Tally,
}

impl<'a, T: ResourceType> Holders<'a, T> {
    fn new(
        mut random: Random,
        thresholds: Thresholds,
        modes: Modes<T>,
        tally: &'a mut Tally,
    ) -> Self {
        let trees = [Tree::star(4), tree(), deep_tree()];
        let tree = trees[random.index(trees.len())].clone();
        let policy = random.pick(&[Policy::Exact, Policy::Max, Policy::default()]);
        Self {
            cluster: Cluster::with_thresholds(&modes.resource_type, tree, policy, thresholds),
            random,
            modes,
            holders: Vec::new(),
            waiters: Vec::new(),
            tally,
        }
    }

    /// Returns the holders whose modes exclude the conversion of holder `waiter`.
    fn blockers(&self, waiter: usize) -> impl Iterator<Item = usize> {
        let target = self.holders[waiter].target;
        (0..self.holders.len()).filter(move |&other| {
            let excludes = |target: usize| self.modes.conflicts[target][self.holders[other].mode];
            other != waiter && target.is_some_and(excludes)
        })
    }

    /// Returns the holders for which the conversion of holder `start` waits, even indirectly.
    fn awaited_by(&self, start: usize) -> Vec<usize> {
        let (mut reached, mut open) = (Vec::new(), vec![start]);
        while let Some(waiter) = open.pop() {
            let new: Vec<_> = self
                .blockers(waiter)
                .filter(|it| !reached.contains(it))
                .collect();
            reached.extend(&new);
            open.extend(new);
        }
        reached
    }

    /// Returns `true` if `victim` is in a cycle with a holder that need not yield to it.
    fn may_be_denied(&self, victim: usize) -> bool {
        let holder = self.holders[victim];
        let counts = holder.precedence != Precedence::Classic && holder.wait_mode != WaitMode::Try;
        let age = holder.transaction.filter(|_| counts);
        self.awaited_by(victim).into_iter().any(|other| {
            let may_outlast = age.is_none() || self.holders[other].transaction <= age;
            may_outlast && self.blockers(other).any(|blocker| blocker == victim)
        })
    }

    fn add_holder(&mut self) {
        let mode = self.random.index(self.modes.levels.len());
        let node = self.random.index(self.cluster.size());
        let level = self.modes.levels[mode].clone();
        let request = match self.waiters.len() < WAITERS_MAX && self.random.index(4) == 0 {
            true => self.cluster.acquire(node, level),
            false => self.cluster.try_acquire(node, level),
        };

        let rules = [
            Precedence::First,
            Precedence::InTurn,
            Precedence::InTurn,
            Precedence::Classic,
        ];
        self.waiters.push(Holder {
            request,
            mode,
            target: None,
            precedence: self.random.pick(&rules),
            wait_mode: match self.random.index(8) {
                0 => WaitMode::Try,
                _ => WaitMode::Forever,
            },
            transaction: Some(self.random.below(16)).filter(|&age| age > 3),
        });
        self.settle();
    }

    /// Starts a conversion, and delivers some of the messages in flight.
    fn start_conversion(&mut self, holder: usize) {
        let target = self.random.index(self.modes.levels.len());
        let Holder {
            request,
            target: None,
            precedence,
            wait_mode,
            transaction,
            ..
        } = self.holders[holder]
        else {
            return;
        };
        self.holders[holder].target = Some(target);
        self.tally.conversions += 1;
        let level = self.modes.levels[target].clone();
        (self.cluster).convert_as(request, level, wait_mode, precedence, transaction);

        for _ in 0..self.random.index(60) {
            let [from, to] = [(); 2].map(|()| self.random.index(self.cluster.size()));
            if self.cluster.in_flight(from, to) > 0 {
                self.cluster.deliver(from, to);
            }
        }
    }

    /// Delivers all messages and compares the outcomes with the reference.
    fn settle(&mut self) {
        self.cluster.settle();

        for (index, holder) in self.holders.iter().enumerate() {
            let Some(why) = holder.target.and(self.cluster.denial(holder.request)) else {
                continue;
            };
            let blockers = match why {
                Denied::WouldDeadlock { blockers } => blockers,
                Denied::Busy { .. } if holder.wait_mode == WaitMode::Try => continue,
                _ => panic!("{why:?}"),
            };
            if blockers
                .iter()
                .all(|blocker| blocker.kind != BlockerKind::Rule)
            {
                self.tally.undecided += 1;
                continue;
            }
            assert!(
                self.may_be_denied(index),
                "false deadlock or wrong victim {index}: {:?}",
                self.holders
            );
            self.tally.deadlocks += 1;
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
                !self.awaited_by(index).contains(&index),
                "unreported deadlock: {:?}",
                self.holders
            );
        }

        let decided = (self.waiters).extract_if(.., |waiter| !self.cluster.waits(waiter.request));
        (self.holders).extend(decided.filter(|waiter| self.cluster.holds(waiter.request)));
    }

    /// Makes a random change.
    fn play_round(&mut self) {
        if self.random.index(HOLDERS_MAX) >= self.holders.len() {
            return self.add_holder();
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
        self.settle();
    }

    /// Releases each hold when it has no waiting conversion. Every request must then end.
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
            self.holders.is_empty() && self.waiters.is_empty(),
            "stuck: {:?}\n{}",
            self.holders,
            self.cluster
        );
    }
}

/// Plays `locks` locks with random modes, and 16 times as many in a long run. Fails after a false
/// or an unreported deadlock.
fn compare<T: ResourceType>(locks: u64, modes: impl Fn(&mut Random) -> Modes<T>) -> Tally {
    let locks = if is_long() { 16 * locks } else { locks };
    let first = rm_core::testing::fresh_seed();
    let mut tally = Tally::default();
    for seed in (0..locks).map(|offset| first.wrapping_add(offset)) {
        println!("RM_SEED={seed}");
        let mut random = Random::new(seed);
        let modes = modes(&mut random);
        let mut holders = Holders::new(random, thresholds_for(seed), modes, &mut tally);
        (0..ROUNDS).for_each(|_| holders.play_round());
        holders.drain();
    }
    println!("{tally:?}");
    assert!(
        tally.deadlocks as u64 > locks / 3,
        "the run must contain real deadlocks"
    );
    tally
}

#[test]
fn conversion_fails_exactly_if_holders_wait_for_each_other() {
    assert_eq!(compare(320, random_modes::table).undecided, 0);
}

#[test]
fn conversion_of_byte_ranges_fails_exactly_in_a_cycle() {
    assert_eq!(compare(100, random_modes::byte_ranges).undecided, 0);
}

#[test]
fn conversion_of_large_sets_fails_exactly_in_a_cycle() {
    assert_eq!(compare(20, random_modes::large_sets).undecided, 0);
}

#[test]
fn conversion_of_shared_credit_fails_exactly_in_a_cycle() {
    let modes = |random: &mut Random| random_modes::shared_credit(random, 1 << 20);
    assert_eq!(compare(100, modes).undecided, 0);
}

/// Two readers use up a component, so holders can also wait for each other without a conflict.
#[test]
fn conversion_of_scarce_shares_never_hangs_and_claims_only_real_cycles() {
    let modes = |random: &mut Random| random_modes::shared_credit(random, 2);
    assert!(compare(100, modes).undecided > 0);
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
