//! Models of the service, and checks of its setup.

use std::process::Command;
use std::sync::Arc;

use orders::Orders;
use rm_loom::app::{Failure, Model, Report};

/// Explores two requests. Each one stores the ID that `admit` returns, and only one ID may result.
fn two_requests(admit: fn(&Orders, u32) -> Option<u32>) -> Result<Report, Failure> {
    Model::strict().explore(move |world| {
        let orders = Arc::<Orders>::default();
        let row = world.shared("row", None);

        for request in 0..2 {
            let (orders, row) = (Arc::clone(&orders), row.clone());
            world.node("web").spawn(async move |_| {
                if let Some(id) = admit(&orders, request) {
                    let stored = row.send_update(move |row| *row.get_or_insert(id)).await;
                    assert_eq!(stored, id, "both were admitted");
                }
                Ok(())
            });
        }
    })
}

#[track_caller]
fn assert_races(admit: fn(&Orders, u32) -> Option<u32>) {
    let failure = two_requests(admit).unwrap_err();
    assert!(failure.message.contains("both were admitted"), "{failure}");
    assert!(failure.trace.contains("lib.rs:"), "{failure}");
}

#[track_caller]
fn assert_passes(admit: fn(&Orders, u32) -> Option<u32>) {
    let report = two_requests(admit).unwrap();
    assert!(report.is_exhaustive(), "{report}");
}

#[test]
fn race_on_an_atomic_is_found() {
    assert_races(|orders, request| orders.take_slot_racy().then_some(request));
}

#[test]
fn fixed_atomic_passes() {
    assert_passes(|orders, request| orders.take_slot().then_some(request));
}

#[test]
fn race_on_a_mutex_is_found() {
    assert_races(|orders, request| orders.spend_racy().then_some(request));
}

#[test]
fn fixed_mutex_passes() {
    assert_passes(|orders, request| orders.spend().then_some(request));
}

#[test]
fn race_on_a_map_is_found() {
    assert_races(|orders, _| Some(orders.session_racy(7)));
}

#[test]
fn fixed_map_passes() {
    assert_passes(|orders, _| Some(orders.session(7)));
}

#[test]
fn manifest_has_the_setup_of_the_tutorial() {
    let manifest = include_str!("../Cargo.toml");
    let manifest = manifest.replace("path = \"../../loom-tests\"", "git = \"URL\"");

    let tutorial = include_str!("../../../docs/tutorial/model-checking.md");
    let (_, rest) = tutorial.rsplit_once("```toml\n").unwrap();
    let (setup, _) = rest.split_once("```").unwrap();
    for table in setup.split("\n\n") {
        assert!(manifest.contains(table), "{table}");
    }
}

#[test]
fn build_without_tests_leaves_out_the_model_checker() {
    let tree = ["tree", "--offline", "--package=orders", "--edges=normal"];
    let output = Command::new(env!("CARGO")).args(tree).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let linked = String::from_utf8_lossy(&output.stdout);
    assert!(linked.contains("dashmap"), "{linked}");
    assert!(!linked.contains("rm-loom"), "{linked}");
}
