//! The output of a model: the trace of a stuck task, and the note on a partial search.

use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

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

/// Runs the test `name` in a child process with captured output. Returns the notes that it shows.
fn uncaptured_notes(name: &str) -> Vec<String> {
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.arg(name).env(CHILD, "1");
    let output = child.env_remove("RUST_TEST_NOCAPTURE").output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let errors = String::from_utf8_lossy(&output.stderr);
    let notes = errors.lines().filter(|line| line.starts_with("note: "));
    notes.map(String::from).collect()
}

fn write_once(world: &World) {
    let row = world.shared("row", 0);
    world.node("web").spawn(async move |_| {
        row.set(1);
        Ok(())
    });
}

#[test]
fn sampled_pass_shows_one_line_past_the_capture() {
    if std::env::var_os(CHILD).is_some() {
        let model = Model::lenient().time_limit(Duration::ZERO);
        return model.check(write_once);
    }

    let notes = uncaptured_notes("sampled_pass_shows_one_line");
    assert_eq!(notes.len(), 1, "{notes:?}");
    assert!(notes[0].contains(file!()), "{notes:?}");
    assert!(notes[0].contains("sampled, because"), "{notes:?}");
}

#[test]
fn pass_with_a_warning_shows_one_line_past_the_capture() {
    if std::env::var_os(CHILD).is_some() {
        return Model::lenient().check(|world| world.node("web").spawn(async |_| Ok(())));
    }

    let notes = uncaptured_notes("pass_with_a_warning_shows_one_line");
    assert_eq!(notes.len(), 1, "{notes:?}");
    assert!(notes[0].contains("no task used `Shared`"), "{notes:?}");
}

#[test]
fn exhaustive_pass_shows_no_line_past_the_capture() {
    if std::env::var_os(CHILD).is_some() {
        return Model::lenient().check(write_once);
    }

    let notes = uncaptured_notes("exhaustive_pass_shows_no_line");
    assert!(notes.is_empty(), "{notes:?}");
}
