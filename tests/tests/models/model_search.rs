//! The size, the coverage and the replay of a model's search.

use std::time::Duration;

use rm_loom::app::{Coverage, Model, World};

use super::tickers::Verdict as _;

const SHORT: Duration = Duration::from_millis(300);

/// Runs `tasks` increments, of which the last one takes no lock if `has_bug`.
fn increments(tasks: usize, has_bug: bool) -> impl Fn(&World) + Copy {
    move |world| {
        let count = world.shared("count", 0);
        for index in 0..tasks {
            let count = count.clone();
            world
                .node(&format!("web-{index}"))
                .spawn(async move |node| {
                    let lock = node.rw_lock("count");
                    let _writer = match has_bug && index + 1 == tasks {
                        true => None,
                        false => Some(lock.write().await?),
                    };
                    count.set(count.get() + 1);
                    Ok(())
                });
        }
        world.finally(move || assert_eq!(count.get(), tasks, "an update was lost"));
    }
}

#[test]
fn small_model_is_exhaustive_within_its_bounds() {
    let report = Model::lenient()
        .exhaustive()
        .explore(increments(2, false))
        .unwrap();
    let expected = Coverage::Exhaustive {
        preemptions: 2,
        faults: 1,
    };
    assert_eq!(report.coverage, expected);
}

#[test]
fn exhaustive_search_visits_each_order_once() {
    // Each task has three segments, around its two steps. There are 20 ways to merge them.
    let report = Model::lenient()
        .preemptions(9)
        .exhaustive()
        .explore(|world| {
            let row = world.shared("row", 0);
            for (name, row) in [("a", row.clone()), ("b", row)] {
                world.node(name).spawn(async move |_| {
                    row.set(row.get());
                    Ok(())
                });
            }
        });
    assert_eq!(report.unwrap().executions, 20);
}

#[test]
fn time_limit_that_ends_the_search_is_reported() {
    let report = Model::lenient()
        .time_limit(SHORT)
        .explore(increments(8, false));
    let report = report.unwrap().to_string();
    assert!(report.starts_with("the time limit ended") && report.contains("sampled"));
}

#[test]
fn search_that_must_be_exhaustive_fails_as_incomplete() {
    let model = Model::lenient().exhaustive().time_limit(SHORT);
    let failure = model.explore(increments(8, false)).unwrap_err();
    assert!(failure.message.contains("incomplete"), "{failure}");
}

#[test]
fn failure_among_eight_tasks_is_replayed() {
    let model = Model::lenient().time_limit(Duration::from_secs(60));
    let failure = model.verdict(increments(8, true)).unwrap_err();
    let replayed = model.replay(failure.replay.as_deref().unwrap());
    assert_eq!(replayed.explore(increments(8, true)), Err(failure));
}

#[test]
fn invalid_schedule_is_reported() {
    let failure = Model::lenient().replay("4x1").explore(increments(1, false));
    assert!(failure.unwrap_err().message.contains("not a schedule"));
}

mod stress {
    use super::*;

    #[test]
    fn execution_takes_a_hundred_thousand_steps() {
        Model::lenient().time_limit(SHORT).check(|world| {
            let count = world.shared("count", 0);
            for count in vec![count.clone(); 2] {
                world.node("web").spawn(async move |_| {
                    (0..50_000).for_each(|_| count.update(|count| *count += 1));
                    Ok(())
                });
            }
            world.finally(move || assert_eq!(count.get(), 100_000));
        });
    }
}
