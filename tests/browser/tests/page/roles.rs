//! Tests of how the page shows leaders, standbys and groups.

use rm_test_support::cli::http;
use rm_test_support::net::{Replica, connect, until_balanced};
use rm_test_support::process::Running;

use super::{Browser, waiter};

#[tokio::test(flavor = "multi_thread")]
async fn leader_has_standbys_and_no_remedy() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _leader = daemon.hold(&["--standby", "x"], "cat");
    let standby = || Running::start(daemon.rmctl(&["lock", "--standby", "x", "--", "true"]));
    let _standbys = [standby(), standby()];
    browser.open(&page, "#1:78").await;

    let has_both = |text: &str| text == "2 standbys, oldest first";
    browser.shows("standbys-title", has_both).await;
    assert_eq!(browser.text("waiters-title").await, "Queue");
    assert_eq!(browser.text("advice").await, "");

    let _plain = waiter(&daemon, "report", "x");
    let has_one = |text: &str| text.starts_with("Queue of 1,");
    browser.shows("waiters-title", has_one).await;
    let advice = browser
        .shows("advice", |text| text.contains("is a leader"))
        .await;
    assert!(!advice.contains("rmctl release"), "{advice}");
    browser.shot("standbys.png").await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_has_one_row_that_leads_to_its_members() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let client = connect(&daemon.address, "web-1").await;
    let replicas = ["a:80", "b:80"].map(|label| Replica::join(&client.group("g"), label, 12));
    until_balanced(&replicas.each_ref(), 12).await;
    browser.open(&page, "").await;

    browser
        .shows("resources", |text| text == "g\ngroup, 1 client")
        .await;
    browser.click("#resources a").await;
    let has_both = |text: &str| text.matches("on web-1 owns 6 shards").count() == 2;
    browser.shows("group-members", has_both).await;
    assert_eq!(browser.text("about").await, "group of 2 members, 12 shards");
    browser.shot("group.png").await;
    browser.end().await;
}
