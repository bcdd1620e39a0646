//! The parts of a trace that lead to a stuck task's code.

use std::process::Command;
use std::rc::Rc;

use rm_loom::app::{Model, World, sync};
use tokio::sync::Notify;

/// The variable that makes a test run as its own child process.
const CHILD: &str = "MODEL_CHILD";

const SPAWN_LINE: u32 = line!() + 6;

fn wait_twice(world: &World) {
    let row = world.shared("row", 0);
    let notify = Rc::new(Notify::new());
    let awaited = Rc::clone(&notify);
    world.node("web").spawn(async move |_| {
        row.set(1);
        awaited.notified().await;
        awaited.notified().await;
        Ok(())
    });
    world.node("web").spawn(async move |_| {
        notify.notify_one();
        Ok(())
    });
}

#[test]
fn stuck_task_shows_its_spawn_line_and_its_last_step() {
    let trace = Model::lenient().explore(wait_twice).unwrap_err().trace;
    let expected = format!(
        "web is stuck, and was spawned at {0}:{SPAWN_LINE}\n    last step: writes row = 1  {0}:{1}\n",
        file!(),
        SPAWN_LINE + 1
    );
    assert!(trace.ends_with(&expected), "{trace}");
}

#[test]
fn trace_shows_which_task_woke_which() {
    let trace = Model::lenient().explore(wait_twice).unwrap_err().trace;
    let expected = "  web    waits for a wakeup\n  web#2  wakes web\n";
    assert!(trace.contains(expected), "{trace}");
}

fn lock_loom_mutexes_in_opposite_orders(world: &World) {
    let mutexes = sync::Arc::new([sync::Mutex::new(()), sync::Mutex::new(())]);
    for index in 0..2 {
        let mutexes = mutexes.clone();
        let row = world.shared("row", 0);
        world.node("web").spawn(async move |_| {
            let _first = mutexes[index].lock();
            row.set(index);
            let _second = mutexes[1 - index].lock();
            Ok(())
        });
    }
}

#[test]
fn deadlock_of_loom_mutexes_prints_its_trace() {
    if std::env::var_os(CHILD).is_some() {
        return Model::lenient().check(lock_loom_mutexes_in_opposite_orders);
    }

    let mut child = Command::new(std::env::current_exe().unwrap());
    child.arg("deadlock_of_loom_mutexes").env(CHILD, "1");
    let output = child.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(
        errors.contains("web#2 is stuck") && errors.contains("writes row = 1"),
        "{errors}"
    );
}
