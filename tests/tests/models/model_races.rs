//! Racy programs, each of whose outcomes on tokio's threads must also occur in a model.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{self, Arc, LazyLock};
use std::task::{Context, Waker};
use std::time::Duration;

use rm_core::testing::random::Random;
use rm_loom::app::{Model, steps};
use tokio::runtime::Builder;
use tokio::sync::{Mutex, Notify, RwLock, Semaphore, broadcast, mpsc, watch};
use tokio::task::coop;

const ROUNDS: usize = 60;

/// Whether a task without budget locks a mutex before it yields, as it does since tokio 1.54.
static YIELDS_WHILE_LOCKED: LazyLock<bool> = LazyLock::new(|| {
    let probe = async {
        while coop::has_budget_remaining() {
            coop::consume_budget().await;
        }

        let mutex = Mutex::new(());
        let mut request = pin!(mutex.lock());
        let _pending = request
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        mutex.try_lock().is_err()
    };

    // The current thread already runs a runtime.
    let run = || {
        Builder::new_current_thread()
            .build()
            .unwrap()
            .block_on(probe)
    };
    std::thread::spawn(run).join().unwrap()
});

/// The values that each of the two tasks has seen.
type Outcome = [Vec<usize>; 2];

/// The memory that the two tasks share.
struct Memory {
    lock: rm_net::RwLock,
    plain: sync::Mutex<usize>,
    replacement: steps::Mutex<usize>,
    first: Mutex<usize>,
    second: Mutex<usize>,
    table: RwLock<usize>,
    permits: Semaphore,
    notify: Notify,
    tx: mpsc::Sender<usize>,
    rx: Mutex<mpsc::Receiver<usize>>,
    latest: watch::Sender<usize>,
    news: broadcast::Sender<usize>,
    /// The source of delays, which a model does not have.
    random: Option<sync::Mutex<Random>>,
}

impl Memory {
    fn new(random: Option<Random>) -> Arc<Self> {
        let (tx, rx) = mpsc::channel(4);
        Arc::new(Self {
            lock: rm_net::RwLock::default(),
            plain: sync::Mutex::new(0),
            replacement: steps::Mutex::new(0),
            first: Mutex::new(0),
            second: Mutex::new(0),
            table: RwLock::new(0),
            permits: Semaphore::new(1),
            notify: Notify::new(),
            tx,
            rx: Mutex::new(rx),
            latest: watch::Sender::new(0),
            news: broadcast::Sender::new(4),
            random: random.map(sync::Mutex::new),
        })
    }

    /// Stops the thread, as the operating system may.
    fn delay(&self) {
        if let Some(random) = &self.random {
            let micros = random.lock().unwrap().pick(&[0, 200, 1_000]);
            std::thread::sleep(Duration::from_micros(micros));
        }
    }

    fn count(&self) -> usize {
        increment(&mut self.plain.lock().unwrap())
    }
}

const fn increment(count: &mut usize) -> usize {
    *count += 1;
    *count
}

fn model_outcomes<F>(program: fn(Arc<Memory>, usize) -> F) -> BTreeSet<Outcome>
where
    F: Future<Output = Vec<usize>> + 'static,
{
    let outcomes = Rc::new(RefCell::new(BTreeSet::new()));
    let all = Rc::clone(&outcomes);
    Model::lenient().faults(0).check(move |world| {
        let memory = Memory::new(None);
        let outcome = Rc::new(RefCell::new(Outcome::default()));
        for task in 0..2 {
            let future = program(Arc::clone(&memory), task);
            let outcome = Rc::clone(&outcome);
            world.node("web").spawn(async move |_| {
                let seen = future.await;
                outcome.borrow_mut()[task] = seen;
                Ok(())
            });
        }

        let all = Rc::clone(&all);
        world.finally(move || _ = all.borrow_mut().insert(outcome.take()));
    });
    outcomes.take()
}

fn compare<F>(outcomes: usize, program: fn(Arc<Memory>, usize) -> F)
where
    F: Future<Output = Vec<usize>> + Send + 'static,
{
    let expected = model_outcomes(program);
    assert_eq!(expected.len(), outcomes, "{expected:?}");

    let seed = rm_core::testing::fresh_seed();
    let mut random = Random::new(seed);
    let runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .build()
        .unwrap();
    for _ in 0..ROUNDS {
        let memory = Memory::new(Some(random.fork()));
        let tasks = [0, 1].map(|task| runtime.spawn(program(Arc::clone(&memory), task)));
        let outcome = tasks.map(|task| runtime.block_on(task).unwrap());
        assert!(
            expected.contains(&outcome),
            "RM_SEED={seed}: {outcome:?} is not among {expected:?}"
        );
    }
}

/// Defines a test whose two tasks evaluate each expression after a delay. Threads may miss a rare
/// outcome, so each test also states how many are possible.
macro_rules! race {
    ($name:ident, $outcomes:literal, |$memory:ident, $task:pat_param| [$($value:expr),+ $(,)?]) => {
        #[test]
        fn $name() {
            compare($outcomes, |$memory, $task| async move {
                vec![$({
                    $memory.delay();
                    $value
                }),+]
            });
        }
    };
}

race!(check_and_act_under_a_mutex, 4, |memory, _| [
    *memory.first.lock().await,
    increment(&mut *memory.first.lock().await),
]);

race!(two_mutexes_in_a_row, 4, |memory, _| [
    increment(&mut *memory.first.lock().await),
    increment(&mut *memory.second.lock().await),
]);

race!(mutex_of_std_after_a_mutex, 4, |memory, _| [
    increment(&mut *memory.first.lock().await),
    match *YIELDS_WHILE_LOCKED {
        true => memory.count(),
        // With such a tokio, only the documented replacement of the mutex reveals the race.
        false => increment(&mut memory.replacement.lock().unwrap()),
    },
]);

race!(read_and_then_write, 4, |memory, _| [
    *memory.table.read().await,
    increment(&mut *memory.table.write().await),
]);

race!(permit_is_acquired_twice, 6, |memory, _| [
    (memory.permits.acquire().await, memory.count()).1,
    (memory.permits.acquire().await, memory.count()).1,
]);

race!(mutex_after_a_release, 4, |memory, _| [
    (memory.lock.write().await, memory.count()).1,
    increment(&mut *memory.first.lock().await),
]);

race!(mutex_of_std_after_a_release, 4, |memory, _| [
    {
        let _guard = memory.lock.write().await;
        increment(&mut memory.first.try_lock().unwrap())
    },
    memory.count(),
]);

race!(both_tasks_pause_after_their_releases, 6, |memory, _| [
    (memory.lock.write().await, memory.count()).1,
    memory.count(),
]);

race!(send_after_a_mutex, 4, |memory, task| [
    increment(&mut *memory.first.lock().await),
    {
        memory.tx.send(task).await.unwrap();
        match task {
            0 => memory.rx.lock().await.recv().await.unwrap(),
            _ => 0,
        }
    },
]);

race!(notification_before_the_update, 2, |memory, task| [{
    match task {
        0 => memory.notify.notified().await,
        _ => memory.notify.notify_one(),
    }
    memory.delay();
    memory.count()
}]);

race!(watch_skips_a_value, 3, |memory, task| [{
    let mut latest = memory.latest.subscribe();
    memory.latest.send_modify(|sum| *sum += task + 1);
    memory.delay();
    *latest.wait_for(|&sum| sum > 0).await.unwrap()
}]);

race!(broadcast_between_two_updates, 6, |memory, task| [
    memory.count(),
    {
        let mut news = memory.news.subscribe();
        memory.news.send(task).unwrap();
        news.recv().await.unwrap();
        memory.count()
    }
]);
