//! The faults that a model injects, and the cycles of waits that it reports.

use std::time::Duration;

use rm_loom::app::{Failure, Model, Report, Shared, World};
use rm_net::AcquireError;

use super::tickers::Verdict as _;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
enum Timer {
    OfRequest,
    OfTokio,
}

fn transfers(model: Model, second: [&'static str; 2], timer: Timer) -> Result<Report, Failure> {
    model.verdict(move |world| {
        for (name, order) in [("web-1", ["ann", "ben"]), ("web-2", second)] {
            world.node(name).spawn(async move |node| {
                let mut guards = Vec::new();
                for account in order {
                    let request = node.rw_lock(account).write_owned();
                    guards.push(match timer {
                        Timer::OfRequest => request.timeout(TIMEOUT).await?,
                        Timer::OfTokio => tokio::time::timeout(TIMEOUT, request).await??,
                    });
                }
                Ok(())
            });
        }
    })
}

#[test]
fn timeout_that_ends_a_deadlock_fails() {
    for timer in [Timer::OfRequest, Timer::OfTokio] {
        let failure = transfers(Model::lenient().forbid_wait_cycles(), ["ben", "ann"], timer);
        let expected = "a timeout ends a deadlock";
        assert!(failure.unwrap_err().message.starts_with(expected));
    }
}

#[test]
fn timeouts_in_the_right_lock_order_pass() {
    for timer in [Timer::OfRequest, Timer::OfTokio] {
        let model = Model::lenient().forbid_wait_cycles().exhaustive();
        let report = transfers(model, ["ann", "ben"], timer);
        assert_eq!(report.unwrap().wait_cycle, None);
    }
}

#[test]
fn tolerated_deadlock_is_a_warning() {
    let report = transfers(Model::lenient(), ["ben", "ann"], Timer::OfRequest).unwrap();
    assert!(report.to_string().contains("warning: a timeout ends"));
}

#[test]
fn semaphore_with_a_slow_holder_is_no_cycle() {
    Model::lenient()
        .forbid_wait_cycles()
        .preemptions(0)
        .check(|world| {
            world.node("slow").spawn(async |node| {
                let _permit = node.semaphore("pool", 2).acquire_owned(1).await?;
                node.sleep(2 * TIMEOUT).await;
                Ok(())
            });
            world.node("greedy").spawn(async |node| {
                let pool = node.semaphore("pool", 2);
                let _first = pool.acquire(1).await?;
                let _second = pool.acquire(1).timeout(TIMEOUT).await;
                Ok(())
            });
        });
}

fn ignore_errors(world: &World) {
    let count = world.shared("count", 0);
    for name in ["web-1", "web-2"] {
        let count = count.clone();
        world.node(name).spawn(async move |node| {
            let _guard = node.rw_lock("count").write_owned().await.ok();
            count.set(count.get() + 1);
            Ok(())
        });
    }
    world.finally(move || assert_eq!(count.get(), 2));
}

#[test]
fn ignored_error_is_found_only_with_failed_requests() {
    Model::lenient().check(ignore_errors);
    let failure = Model::lenient().failed_requests().verdict(ignore_errors);
    assert!(failure.unwrap_err().trace.contains("fails (injected)"));
}

#[test]
fn upgrade_times_out_without_a_rival() {
    let failure = Model::lenient().failed_requests().verdict(|world| {
        world.node("web").spawn(async |node| {
            let reader = node.rw_lock("x").upgradable_read_owned().await?;
            let outcome = reader.upgrade().timeout(TIMEOUT).or_release().await;
            assert!(
                !matches!(outcome, Err(AcquireError::Timeout { .. })),
                "timed out"
            );
            Ok(())
        });
    });
    assert!(failure.unwrap_err().message.contains("timed out"));
}

fn three_attempts(world: &World) {
    world.node("web").spawn(async |node| {
        for _ in 0..3 {
            if node.rw_lock("x").write().await.is_ok() {
                return Ok(());
            }
        }
        panic!("no attempt is left");
    });
}

#[test]
fn bug_that_needs_three_faults_is_found_with_three() {
    Model::lenient()
        .failed_requests()
        .faults(2)
        .check(three_attempts);
    let model = Model::lenient().failed_requests().faults(3);
    assert!(model.verdict(three_attempts).is_err());
}

trait Store: Send + Sync {
    fn load(&self, account: usize) -> impl Future<Output = i32> + Send;
    fn add(&self, account: usize, amount: i32) -> impl Future<Output = ()> + Send;
}

impl Store for Shared<[i32; 2]> {
    #[track_caller]
    fn load(&self, account: usize) -> impl Future<Output = i32> + Send {
        self.read_async(move |balances| balances[account])
    }

    #[track_caller]
    fn add(&self, account: usize, amount: i32) -> impl Future<Output = ()> + Send {
        self.update_async(move |balances| balances[account] += amount)
    }
}

const LOAD_LINE: u32 = line!() + 3;

async fn move_everything(store: &impl Store) {
    let amount = store.load(0).await;
    store.add(0, -amount).await;
    store.add(1, amount).await;
}

fn one_transfer(is_detached: bool) -> Result<Report, Failure> {
    Model::lenient().cancellation().verdict(move |world| {
        let balances = world.shared("balances", [5, 0]);
        let store = balances.clone();
        let transfer = async move |_| {
            move_everything(&store).await;
            Ok(())
        };
        world.node("web").spawn(async move |node| {
            if is_detached {
                node.spawn(transfer);
                return Ok(());
            }
            transfer(node).await
        });
        world.finally(move || assert_eq!(balances.get().iter().sum::<i32>(), 5));
    })
}

#[test]
fn half_finished_update_is_found() {
    assert!(
        one_transfer(false)
            .unwrap_err()
            .trace
            .contains("web is canceled")
    );
}

#[test]
fn detached_update_is_not_canceled() {
    assert!(one_transfer(true).unwrap().is_exhaustive());
}

#[test]
fn trace_shows_a_read_at_the_line_that_calls_the_trait() {
    let trace = one_transfer(false).unwrap_err().trace;
    let first = trace.lines().next().unwrap();
    assert!(first.contains("reads balances"), "{trace}");
    assert!(
        first.ends_with(&format!("{}:{LOAD_LINE}", file!())),
        "{trace}"
    );
}

#[test]
fn task_is_canceled_while_it_sleeps() {
    let failure = Model::lenient().cancellation().verdict(|world| {
        let is_busy = world.shared("is_busy", false);
        let flag = is_busy.clone();
        world.node("web").spawn(async move |_| {
            flag.set(true);
            tokio::time::sleep(TIMEOUT).await;
            flag.set(false);
            Ok(())
        });
        world.finally(move || assert!(!is_busy.get(), "still busy"));
    });
    assert!(failure.unwrap_err().message.contains("still busy"));
}
