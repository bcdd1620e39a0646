//! Compiles and runs the code of the tutorial on custom resource types
//! (docs/tutorial/resource-type.md), both in one process and across several.

use std::process::Command;

use rm_core::testing::script::Language;
use rm_net::Node;
use rm_test_support::built::example;
use rm_test_support::process::Listening;
use rm_types::id_range::Count;

use crate::journal::{APPEND, Journal, READ};
use crate::pool::Pool;
use crate::seats::{Seats, Train};

#[test]
fn only_the_requested_seat_is_recalled() {
    let language = Language::of(Train { seats: 3 })
        .word("window", Seats(0b001))
        .word("aisle", Seats(0b010))
        .word("both", Seats(0b011));
    language.play(
        "
        tree  office; Anna, Ben < office
        A at Anna: window
        B at Ben: aisle
        settle; expect A and B hold                 # neither waits: they are different seats
        C at Ben: both
        settle; expect C waits, A told of C
        A releases; B releases; settle; expect C holds
        ",
    );
}

#[tokio::test]
async fn the_type_works_alone_in_one_process() {
    let node = Node::builder().register(Train { seats: 40 }).in_process();
    let train = node.resource::<Train>("IC 104");
    let mine = train.acquire(Seats(0b11)).await.expect("free");
    assert!(mine.is_valid());
}

#[tokio::test]
async fn request_for_any_gpus_reports_which_were_granted() {
    let node = Node::builder().register(Pool { gpus: 4 }).in_process();
    let rack = node.resource::<Pool>("rack-7");
    let two = rack.acquire(Count(2)).await.expect("free");
    assert_eq!(two.credit().iter().collect::<Vec<_>>(), [0, 1]);
}

#[tokio::test]
async fn unused_journal_is_available_in_every_mode() {
    let journal = Journal { users: 100 };
    let cut = journal.cut();
    let node = Node::builder().register(journal).in_process();
    let journal = node.resource::<Journal>("orders");
    for mode in [READ, APPEND, cut, READ] {
        drop(journal.acquire(mode).await.expect("free"));
        assert!(journal.try_acquire_cached(APPEND).is_some());
    }
}

#[test]
fn custom_type_works_through_a_daemon_that_registered_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(example("rm-net", "seats_server"));
    command.args(["--json", "--listen", "127.0.0.1:0", "--data-dir"]);
    let mut server = Listening::start(command.arg(dir.path())).expect("the server starts");
    let client = Command::new(example("rm-net", "seats_client"))
        .arg(&server.address)
        .output()
        .expect("the client runs");
    let said = String::from_utf8_lossy(&client.stdout);
    let lines: Vec<_> = said.lines().collect();
    let [first, second, third] = lines[..] else {
        panic!("expected three lines: {client:?}");
    };
    assert!(first.starts_with("seats 1 and 2, token "), "{first}");
    assert!(second.starts_with("seat 2 is held by "), "{second}");
    assert!(third.starts_with("seats 1 to 3, token "), "{third}");
    server.child.kill().expect("the server is running");
}

#[test]
fn the_guide_shows_the_code_as_it_is() {
    let guide = include_str!("../../../docs/tutorial/resource-type.md");
    let code = [
        include_str!("../../examples/journal/mod.rs"),
        include_str!("../../examples/pool/mod.rs"),
        include_str!("../../examples/seats/mod.rs"),
        include_str!("../../examples/seats_server.rs"),
        include_str!("../../examples/seats_client.rs"),
        include_str!("custom_types.rs"),
        include_str!("../../../rm-types/tests/explore/consumable.rs"),
        include_str!("../../../tests/tests/guide.rs"),
    ];
    let code = code.map(without_comments);
    let shown = guide.split("```rust\n").skip(1);
    let shown: Vec<_> = shown.filter_map(|rest| rest.split("```").next()).collect();
    assert!(shown.len() >= 6, "the guide has too few code blocks");
    for block in shown {
        let block = without_comments(block);
        let is_there = code.iter().any(|file| file.contains(block.trim()));
        assert!(is_there, "no file has this:\n{block}");
    }
}

/// Removes comment lines, so that the manual can word its comments differently from the source.
fn without_comments(code: &str) -> String {
    let is_code = |line: &&str| !line.trim_start().starts_with("//");
    code.lines().filter(is_code).collect::<Vec<_>>().join("\n")
}
