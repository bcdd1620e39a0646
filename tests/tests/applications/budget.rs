//! The default budget of a search.

use rm_loom::app::{Model, World};

fn five_writers(world: &World) {
    let row = world.shared("row", 0);
    for writer in 0..5 {
        let row = row.clone();
        world.node("web").spawn(async move |_| {
            row.set(writer);
            Ok(())
        });
    }
}

#[test]
fn default_budget_is_a_number_of_executions() {
    let report = Model::lenient().faults(0).explore(five_writers).unwrap();
    assert!(report.to_string().contains("default budget"), "{report}");
    assert_eq!(report.executions, 3_000);
}
