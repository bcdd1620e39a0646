//! Tests that reports show the amounts of the types without fixed modes.

use std::process::Output;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_net::{Client, Node};
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, rmctl};
use rm_test_support::net::connect;
use rm_test_support::process::{finish, stdout};
use rm_test_support::wait::wait_until;
use rm_types::Units;

/// Waits until both `why` and `show` print all of `parts`.
fn until_both(run: impl Fn(&[&str]) -> Output, args: &[&str], parts: &[&str]) {
    for command in ["why", "show"] {
        wait_until("the report has the amounts", || {
            let text = stdout(&run(&[&[command], args].concat()));
            match parts.iter().all(|part| text.contains(part)) {
                true => Ok(()),
                false => Err(text),
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn semaphore_shows_numbers_of_permits() {
    let daemon = Daemon::start();
    let client = connect(&daemon.address, "a").await;
    let slots = client.semaphore("slots", 9_000);
    let _held = slots.acquire(7_770).await.expect("free");
    tokio::spawn(slots.clone().acquire_owned(5_550).into_future());

    let parts = ["a holds 7770 permits", "a waits for 5550 permits"];
    until_both(|args| daemon.run(args), &["slots"], &parts);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn byte_range_shows_the_ranges_of_clients_behind_an_agent() {
    let daemon = Daemon::start();
    let agent = Agent::with(&daemon, &[]);
    let (a, b) = tokio::join!(connect(&daemon.address, "a"), connect(&agent.address, "b"));
    let _first = (a.byte_range("file").write_owned(7_770..8_000).await).expect("free");
    let _second = b.byte_range("file").write_owned(0..10).await.expect("free");
    tokio::spawn(b.byte_range("file").read_owned(5_550..).into_future());

    let parts = [
        "holds it to write bytes 7770..8000",
        "holds it to write bytes 0..10",
        "waits to read bytes 5550..,",
    ];
    until_both(|args| daemon.run(args), &["file"], &parts);
}

/// A custom type that names its mode.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Quota;

impl ResourceType for Quota {
    type Credit = (Units, Units);
    type Level = (Units, Units);
    const ID: TypeId = TypeId(7_000);
    const NAME: &'static str = "quota";

    fn capital(&self, _: &ResourceKey) -> Self::Credit {
        (Units(8), Units(100_000))
    }

    fn mode_name(_: &Self::Level, _: &Self::Credit) -> &'static str {
        "reserve"
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn custom_type_with_a_named_mode_shows_its_credit() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = Node::builder().register(Quota).listen("127.0.0.1:0");
    let server = server.data_dir(dir.path()).start().await.expect("starts");
    let address = server.local_addr().expect("it listens").to_string();
    let client = Client::builder().register(Quota).endpoint(&address);
    let client = client.connect().await.expect("connects");
    let tenant = client.resource::<Quota>("tenant");
    let _guard = (tenant.acquire((Units(2), Units(70_000))).await).expect("free");

    let run = |args: &[&str]| finish(rmctl(&[&["--endpoints", &address], args].concat()));
    until_both(run, &["tenant"], &["holds it to reserve (2, 70000)"]);
    until_both(
        run,
        &["--json", "tenant"],
        &[r#""mode":"reserve","amount":"(2, 70000)""#],
    );
}
