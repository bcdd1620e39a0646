//! Statics of `rm_loom::app::steps`, which outlive an execution and which models can share.

use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Barrier, Once};
use std::thread;

use rm_loom::app::steps::atomic::AtomicU8;
use rm_loom::app::steps::{Arc, Mutex, RwLock};
use rm_loom::app::{Model, World};

use super::model_local::{assert_warns, pair};
use super::model_mutexes::assert_fails;

fn open_once(pool: &Mutex<Option<usize>>, index: usize) {
    if pool.lock().unwrap().is_none() {
        let old = pool.lock().unwrap().replace(index);
        assert!(old.is_none(), "two pools");
    }
}

#[test]
fn report_names_statics_if_executions_differ() {
    static POOL: Mutex<Option<usize>> = Mutex::new(None);
    let scenario = pair::<()>(async |_, _, index| open_once(&POOL, index));
    let remedy = "reset each static at the start of the scenario";
    assert_warns(Model::lenient().explore(scenario), remedy);
}

#[test]
fn race_in_the_first_use_is_found_after_a_reset() {
    static POOL: Mutex<Option<usize>> = Mutex::new(None);
    assert_fails("two pools", |world| {
        *POOL.lock().unwrap() = None;
        pair::<()>(async |_, _, index| open_once(&POOL, index))(world);
    });
}

#[test]
fn poison_of_a_failed_execution_hides_no_race_and_fails_no_later_model() {
    static COUNT: Mutex<u8> = Mutex::new(0);
    assert_fails("lost update", |world| {
        *COUNT.lock().unwrap() = 0;
        pair::<()>(async |_, _, _| {
            let read = *COUNT.lock().unwrap();
            let mut count = COUNT.lock().unwrap();
            assert_eq!(*count, read, "lost update");
            *count += 1;
        })(world);
    });

    Model::lenient().check(|world| {
        *COUNT.lock().unwrap() = 0;
        pair::<()>(async |_, _, _| *COUNT.lock().unwrap() += 1)(world);
    });
}

/// The point in a model's first execution at which it waits for the other model.
#[derive(Clone)]
struct Meeting {
    barrier: Arc<Barrier>,
    once: Arc<Once>,
}

impl Meeting {
    fn attend(&self) {
        self.once.call_once(|| _ = self.barrier.wait());
    }
}

/// Runs two models in parallel, and asserts that both pass without a trace of each other.
/// `scenario` receives the index of its model.
fn assert_both_pass(scenario: fn(&World, usize, Meeting)) {
    let barrier = Arc::new(Barrier::new(2));
    let models = [0, 1].map(|index| {
        let meeting = Meeting {
            barrier: Arc::clone(&barrier),
            once: Arc::new(Once::new()),
        };
        let scenario = move |world: &World| scenario(world, index, meeting.clone());
        thread::spawn(move || {
            Model::lenient()
                .preemptions(1)
                .exhaustive()
                .explore(scenario)
        })
    });

    for model in models {
        model.join().unwrap().unwrap();
    }
}

#[test]
fn parallel_models_can_read_and_write_one_lock() {
    static LIMIT: RwLock<u8> = RwLock::new(1);
    assert_both_pass(|world, model, meeting| {
        meeting.attend();
        pair::<()>(async move |_, _, _| match model {
            0 => assert_eq!(*LIMIT.read().unwrap(), 1),
            _ => *LIMIT.write().unwrap() = 1,
        })(world);
    });
}

#[test]
fn parallel_models_can_reset_one_atomic() {
    static OWNER: AtomicU8 = AtomicU8::new(0);
    assert_both_pass(|world, model, meeting| {
        OWNER.store(model as u8, SeqCst);
        meeting.attend();
        pair::<()>(async move |_, _, _| assert_eq!(OWNER.load(SeqCst), model as u8))(world);
    });
}

#[test]
fn parallel_models_can_take_two_locks_in_opposite_orders() {
    static LOCKS: [Mutex<()>; 2] = [Mutex::new(()), Mutex::new(())];
    assert_both_pass(|world, model, meeting| {
        world.node("web").spawn(async move |_| {
            let _first = LOCKS[model].lock().unwrap();
            meeting.attend();
            drop(LOCKS[1 - model].lock().unwrap());
            Ok(())
        });
    });
}

#[test]
fn writer_outside_the_model_does_not_block_it() {
    static LIMIT: RwLock<()> = RwLock::new(());
    static WRITER: Once = Once::new();

    // The writer waits for the paused reader, and blocks the second reader.
    let queue_writer = || {
        thread::spawn(|| drop(LIMIT.write()));
        let until_queued = thread::spawn(|| {
            while LIMIT.try_read().is_ok() {
                thread::yield_now();
            }
        });
        until_queued.join().unwrap();
    };
    Model::lenient().check(pair::<Cell<u8>>(async move |_, readers, _| {
        if readers.get() > 0 {
            WRITER.call_once(queue_writer);
        }

        let _guard = LIMIT.read().unwrap();
        readers.set(readers.get() + 1);
        AtomicU8::new(0).load(SeqCst);
        readers.set(readers.get() - 1);
    }));
    assert!(WRITER.is_completed());
}
