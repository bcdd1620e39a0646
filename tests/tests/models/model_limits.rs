//! A model gives a semaphore's name one limit at a time, as a server does.

use std::cell::Cell;
use std::rc::Rc;

use rm_loom::app::Model;

#[test]
fn two_limits_of_a_name_take_turns() {
    Model::lenient().check(|world| {
        let holders = world.shared("holders", 0);
        for (name, limit) in [("old", 2), ("new", 3)] {
            let holders = holders.clone();
            world.node(name).spawn(async move |node| {
                let _permit = node.semaphore("slots", limit).acquire_owned(1).await?;
                assert_eq!(holders.get(), 0, "both limits are held");
                holders.set(1);
                holders.set(0);
                Ok(())
            });
        }
    });
}

#[test]
fn try_with_another_limit_can_fail_or_succeed() {
    let outcomes = Rc::new(Cell::new([false; 2]));
    let seen = Rc::clone(&outcomes);
    Model::lenient().check(move |world| {
        let (work, seen) = (world.shared("work", 0), Rc::clone(&seen));
        world.node("old").spawn(async move |node| {
            let _permit = node.semaphore("slots", 2).acquire_owned(1).await?;
            work.set(1);
            Ok(())
        });
        world.node("new").spawn(async move |node| {
            let is_granted = node.semaphore("slots", 3).try_acquire(1).await.is_ok();
            let mut outcomes = seen.get();
            outcomes[usize::from(is_granted)] = true;
            seen.set(outcomes);
            Ok(())
        });
    });
    assert_eq!(outcomes.get(), [true; 2]);
}
