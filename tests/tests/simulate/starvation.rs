//! The search for starvation, with a job for each kind of request that can wait.

use rm_core::id::GroupId;
use rm_core::resource::ResourceType;
use rm_core::runtime::{AcquireError, WaitMode};
use rm_core::testing::random::Random;
use rm_core::testing::starvation::{Job, Starvation, Worker, search};
use rm_core::testing::trial::Trial;
use rm_rwlock::all::{LockAllError, lock_all};
use rm_rwlock::credit::SHARES;
use rm_rwlock::{LockSpec, RwCredit, RwLock, RwLockType};
use rm_tests::random_modes::{self, Modes};
use rm_types::{ByteRangeType, PathLock, PathType, SemaphoreType, Units};

use super::some_seeds;

const LOCK: RwLockType = RwLockType::with_shares(SHARES);
const LOCK_MODES: [RwCredit; 3] = [RwCredit::READ, RwCredit::UPGRADABLE, LOCK.write()];
const NAMES: [&str; 3] = ["x", "y", "z"];
const PATHS: [&str; 8] = ["/", "a", "a", "a/b", "a/b/c", "a/d", "a/e", "f"];

/// Gives a request of a lock's API the wait mode of a worker.
macro_rules! limited {
    ($request:expr, $worker:expr) => {
        match $worker.wait_mode {
            WaitMode::Try => $request.timeout(core::time::Duration::ZERO),
            WaitMode::AtMost(timeout) => $request.timeout(timeout),
            _ => $request,
        }
    };
}

/// Searches `count` mixes of the jobs that `job` chooses for the modes that `modes` chooses.
fn search_modes<T: ResourceType>(
    count: u64,
    modes: impl Fn(&mut Random) -> (T, Vec<T::Level>),
    job: fn(&T, &[T::Level], &mut Random) -> Job,
) -> Result<(), Starvation> {
    let mut longest = 0;
    for seed in some_seeds(count) {
        let (resource_type, levels) = modes(&mut Random::new(!seed));
        let trial = Trial::new(resource_type.clone());
        let wait = search(&trial, [seed], |random| {
            job(&resource_type, &levels, random)
        })?;
        longest = wait.max(longest);
    }
    println!("the longest wait took {longest} steps");
    Ok(())
}

fn levels_of<T: ResourceType>(modes: Modes<T>) -> (T, Vec<T::Level>) {
    (modes.resource_type, modes.levels)
}

/// Returns between one and `most` random levels, and their indexes as a name.
fn sequence<L: Clone>(levels: &[L], most: usize, random: &mut Random) -> (String, Vec<L>) {
    let count = 1 + random.index(most);
    let modes = Vec::from_iter((0..count).map(|_| random.index(levels.len())));
    let sequence = modes.iter().map(|&mode| levels[mode].clone()).collect();
    (format!("the modes {modes:?}"), sequence)
}

/// Returns a job that acquires a mode, and converts it up to twice.
fn conversions<T: ResourceType>(
    resource_type: &T,
    levels: &[T::Level],
    random: &mut Random,
) -> Job {
    let (name, levels) = sequence(levels, 3, random);
    Job::converting(name, resource_type, levels)
}

/// Returns a job whose requests have a group of their own, or else a job without a group.
fn groups<T: ResourceType>(resource_type: &T, levels: &[T::Level], random: &mut Random) -> Job {
    if random.one_in(3) {
        return conversions(resource_type, levels, random);
    }

    let (name, levels) = sequence(levels, 2, random);
    let converts = random.one_in(3);
    let verb = if converts { "converted" } else { "nested" };
    let resource_type = resource_type.clone();
    Job::new(format!("{name}, {verb} in a group"), move |worker| {
        in_group(worker, resource_type.clone(), levels.clone(), converts)
    })
}

async fn in_group<T: ResourceType>(
    worker: Worker,
    resource_type: T,
    levels: Vec<T::Level>,
    converts: bool,
) -> Result<(), AcquireError> {
    let request = |level| worker.request(&resource_type, level, Some(worker.group));
    let mut outer = request(levels[0].clone()).await?;
    let mut inner = Vec::new();
    for level in levels[1..].iter().cloned() {
        worker.pause().await;
        match converts {
            true => outer.convert(level).wait_mode(worker.wait_mode).await?,
            false => inner.push(request(level).await?),
        }
    }
    worker.hold().await;
    Ok(())
}

/// Reads or writes a path. A reader upgrades its guard `upgrades` times.
async fn use_path(
    worker: Worker,
    path: &str,
    writes: bool,
    upgrades: usize,
) -> Result<(), AcquireError> {
    let lock = PathLock::new(&worker.domain, path);
    let request = if writes { lock.write() } else { lock.read() };
    let mut guard = limited!(request.priority(worker.priority), worker).await?;
    if upgrades == 0 {
        worker.hold().await;
    }

    for _ in 0..upgrades {
        guard.downgrade()?;
        worker.pause().await;
        limited!(guard.upgrade(), worker).await?;
        worker.hold().await;
    }
    Ok(())
}

fn path_job(random: &mut Random) -> Job {
    let path = random.pick(&PATHS);
    let (verb, writes, upgrades) = random.pick(&[
        ("a read", false, 0),
        ("a write", true, 0),
        ("an upgrade", false, 1),
        ("an upgrade", false, 1),
        ("two upgrades", false, 2),
    ]);
    Job::new(format!("{verb} of {path}"), move |worker| {
        use_path(worker, path, writes, upgrades)
    })
}

async fn use_all(worker: Worker, locks: Vec<LockSpec>) -> Result<(), AcquireError> {
    let request = lock_all(&worker.domain, locks).priority(worker.priority);
    let _guards = match limited!(request, worker).await {
        Ok(guards) => guards,
        Err(LockAllError::Lock { why, .. }) => return Err(why),
        Err(error) => panic!("{error}"),
    };
    worker.hold().await;
    Ok(())
}

async fn upgrade(worker: Worker, name: &str) -> Result<(), AcquireError> {
    let request = RwLock::new(&worker.domain, name).upgradable_read_owned();
    let guard = limited!(request.priority(worker.priority), worker).await?;
    worker.pause().await;
    let _guard = limited!(guard.upgrade(), worker).or_release().await?;
    worker.hold().await;
    Ok(())
}

fn job_for_several_locks(random: &mut Random) -> Job {
    let first = random.pick(&NAMES);
    if random.one_in(4) {
        return Job::new(format!("an upgrade of {first}"), move |worker| {
            upgrade(worker, first)
        });
    }

    let mut locks = Vec::new();
    for name in NAMES {
        if name == first || random.one_in(2) {
            let writes = random.one_in(2);
            locks.push(if writes {
                LockSpec::write(name)
            } else {
                LockSpec::read(name)
            });
        }
    }
    Job::new(format!("{locks:?}"), move |worker| {
        use_all(worker, locks.clone())
    })
}

fn lock_modes(_: &mut Random) -> (RwLockType, Vec<RwCredit>) {
    (LOCK, LOCK_MODES.into())
}

fn permits(random: &mut Random) -> (SemaphoreType, Vec<Units>) {
    let limit = 3 + random.below(10);
    let weights = [1, 1, 2, 1 + random.below(limit), limit];
    (SemaphoreType::with_units(limit), weights.map(Units).into())
}

#[test]
fn no_request_for_a_read_write_lock_starves() -> Result<(), Starvation> {
    search_modes(150, lock_modes, conversions)
}

#[test]
fn no_request_for_a_mode_of_a_table_starves() -> Result<(), Starvation> {
    search_modes(
        300,
        |random| levels_of(random_modes::table(random)),
        conversions,
    )
}

#[test]
fn no_request_for_byte_ranges_starves() -> Result<(), Starvation> {
    let modes = |random: &mut Random| levels_of::<ByteRangeType>(random_modes::byte_ranges(random));
    search_modes(150, modes, conversions)
}

#[test]
fn no_request_for_permits_starves() -> Result<(), Starvation> {
    search_modes(150, permits, conversions)
}

#[test]
fn no_request_starves_among_groups_of_a_read_write_lock() -> Result<(), Starvation> {
    search_modes(150, lock_modes, groups)
}

#[test]
fn no_request_starves_among_groups_of_a_table() -> Result<(), Starvation> {
    search_modes(150, |random| levels_of(random_modes::table(random)), groups)
}

#[test]
fn no_request_starves_among_groups_of_permits() -> Result<(), Starvation> {
    search_modes(100, permits, groups)
}

#[test]
fn no_request_for_a_path_starves() -> Result<(), Starvation> {
    search(&Trial::new(PathType), some_seeds(400), path_job).map(drop)
}

#[test]
fn no_request_for_several_locks_starves() -> Result<(), Starvation> {
    search(&Trial::new(LOCK), some_seeds(150), job_for_several_locks).map(drop)
}

/// The members of a group count as one hold, so this limit follows from the design.
#[test]
fn overlapping_members_of_one_group_starve_a_writer() {
    let job = |random: &mut Random| match random.one_in(4) {
        true => Job::converting("a writer", &LOCK, vec![LOCK.write()]),
        false => Job::new("a member", |mut worker| {
            worker.group = GroupId(0);
            in_group(worker, LOCK, vec![RwCredit::READ], false)
        }),
    };

    let starvation = search(&Trial::new(LOCK), 0..50, job).expect_err("the members overlap");
    assert!(starvation.to_string().contains("starves"), "{starvation}");
}
