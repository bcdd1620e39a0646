//! The Rust participant of `clients/tests/conftest.py`, which describes its output.

use std::error::Error;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use rm_core::runtime::block_on;
use rm_core::testing::random::Random;
use rm_net::{Client, Term};
use rm_rwlock::all::LockSpec;
use rm_rwlock::{Guard, Mode, RwLockType};
use rustix::time::{ClockId, clock_gettime};

const TIMEOUT: Duration = Duration::from_secs(5);

fn now() -> i64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

fn work<M: Mode>(guard: Guard<M, rm_rwlock::Handle<RwLockType>>, mode: &str, rounds: u32) {
    for _ in 0..rounds {
        let (now, valid_for) = (now(), guard.valid_for().unwrap_or_default());
        println!(
            "held {mode} {} {now} {}",
            guard.fence(),
            valid_for.as_nanos()
        );
        std::thread::sleep(Duration::from_millis(5));
    }
    println!("end {}", now());
}

/// Holds units of a semaphore, or several locks, until a line of input arrives.
fn hold(client: &Client, name: &str, settings: &[String]) -> Result<(), Box<dyn Error>> {
    let setting = |key| settings.iter().find_map(|text| text.strip_prefix(key));
    let wait = |fence| {
        println!("held {fence}");
        std::io::stdin().read_line(&mut String::new())
    };

    if let Some(capacity) = setting("capacity=") {
        let semaphore = client.semaphore(name, capacity.parse()?);
        let units = setting("units=").unwrap_or("1").parse()?;
        let permit = semaphore.acquire(units).blocking()?;
        wait(permit.fence())?;
    } else {
        let suffixes = setting("write=").ok_or("`write` is missing")?.chars();
        let locks = suffixes.map(|suffix| LockSpec::write(format!("{name}{suffix}")));
        let guards: Vec<_> = client.lock_all(locks).blocking()?.into_iter().collect();
        wait(guards[0].1.fence())?;
    }
    println!("released");
    Ok(())
}

/// Reports the ownership of `resource` until it is revoked, or `rounds` are over.
fn own(term: &Term, resource: &str, rounds: usize) {
    let mut revoked = pin!(term.revoked());
    let mut context = Context::from_waker(Waker::noop());
    for _ in (0..rounds).take_while(|_| revoked.as_mut().poll(&mut context).is_pending()) {
        let (now, valid_for) = (now(), term.valid_for().unwrap_or_default());
        let (fence, valid_for) = (term.fence(), valid_for.as_nanos());
        println!("{resource} held write {fence} {now} {valid_for}");
        std::thread::sleep(Duration::from_millis(50));
    }
    println!("{resource} end {}", now());
}

/// Serves shards of a group and leads the role of the same name, until the input ends.
fn replicate(client: &Client, name: &str) {
    std::thread::scope(|threads| {
        threads.spawn(|| {
            let role = client.role(name);
            while let Some(term) = block_on(role.campaign("rust")).expect("no error") {
                own(&term, "leader", 4);
            }
        });
        threads.spawn(|| {
            std::io::read_to_string(std::io::stdin()).expect("the input is text");
            let _report = block_on(client.shut_down_gracefully(TIMEOUT));
        });

        let mut member = client.group(name).join("rust", 12);
        while let Some(shard) = block_on(member.next()).expect("no error") {
            threads.spawn(move || own(&shard, &shard.index().to_string(), usize::MAX));
        }
    });
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().collect();
    let client = Client::from_env()
        .endpoint(&arguments[2])
        .connect()
        .blocking()?;
    block_on(client.connected())?;
    if arguments[1] == "replicate" {
        replicate(&client, &arguments[3]);
        return Ok(());
    }
    if arguments[1] == "hold" {
        return hold(&client, &arguments[3], &arguments[4..]);
    }

    let (lock, mut random) = (client.rw_lock(&arguments[3]), Random::new(now() as u64));
    loop {
        let rounds = random.pick(&[1, 2, 3, 4, 5, 60]);
        let outcome = if random.one_in(2) {
            let guard = lock.read_owned().timeout(TIMEOUT).blocking();
            guard.map(|guard| work(guard, "read", rounds))
        } else {
            let guard = lock.write_owned().timeout(TIMEOUT).blocking();
            guard.map(|guard| work(guard, "write", rounds))
        };
        if outcome.is_err() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
