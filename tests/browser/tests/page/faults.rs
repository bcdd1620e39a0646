//! Tests that the page shows names, commands and outages faithfully.

use rm_test_support::cli::{Daemon, RMCTL, http};
use rm_test_support::process::{Running, finish, program};
use rustix::process::Signal;

use super::{Browser, waiter};

/// A script that returns the text that a user gets by copying the last suggestion.
const COPY_ADVICE: &str = "
    getSelection().selectAllChildren(document.querySelector('#advice > :last-child'));
    return getSelection().toString();
";

/// A script that returns the words of the contended locks and their holders that span two lines.
const BROKEN_WORDS: &str = r"
    const cells = document.querySelectorAll('#contended a, #contended td, .timeline .who');
    return [...cells].flatMap(({ firstChild: text }) => {
        const isBroken = (word) => {
            const range = new Range();
            range.setStart(text, word.index);
            range.setEnd(text, word.index + word[0].length);
            return range.getClientRects().length > 1;
        };
        return [...text.data.matchAll(/\w+/g)].filter(isBroken).map((word) => word[0]);
    });
";

/// Runs the command of the last suggestion in a shell, and returns its arguments.
async fn run_copied_command(browser: &Browser, daemon: &Daemon) -> String {
    let copied = browser.script(COPY_ADVICE).await;
    let (_, arguments) =
        (copied.as_str().and_then(|it| it.split_once("rmctl "))).expect("a command");

    let mut shell = program("sh");
    shell.args(["-c", &format!("{} {arguments}", *RMCTL)]);
    shell.env("RM_ENDPOINTS", &daemon.address);
    finish(shell);
    arguments.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_command_revokes_the_lock_that_is_shown() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _other = daemon.hold(&["a b"], "cat");
    let holder = Running::start(daemon.rmctl(&["hold", "a  b"]));
    holder.lines.find("held").expect("granted");
    let mut waiting = waiter(&daemon, "report", "a  b");
    browser.open(&page, "").await;
    browser
        .shows("advice", |text| text.contains("rmctl release"))
        .await;

    let arguments = run_copied_command(&browser, &daemon).await;
    assert!(arguments.trim_end().ends_with("'a  b'"), "{arguments}");
    assert!(waiting.end().success());
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_page_recovers_when_the_server_does() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    browser.open(&page, "").await;
    browser.shows("standing", |text| text == "ready").await;
    let record = "window.delays = [];
        const start = setTimeout;
        window.setTimeout = (work, delay) => start(work, delay, delays.push(delay));";

    daemon.signal(Signal::STOP);
    browser.click("#pause").await;
    browser.script(record).await;
    browser.until("delays.length > 0").await;
    assert_eq!(browser.script("return delays[0]").await, 2_000);
    assert!(browser.text("gone").await.contains("Retrying"));

    daemon.signal(Signal::CONT);
    browser.shows("gone", str::is_empty).await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_without_data_shows_no_figures_of_the_previous_one() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (mut daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["a", "b"], "cat");
    let _waiter = waiter(&daemon, "report", "a");
    browser.open(&page, "").await;
    browser
        .shows("waiters-title", |text| text.contains('1'))
        .await;

    daemon.child.kill_and_wait();
    browser.click("#resources > li:last-child > a").await;
    browser.shows("shown", |text| text == "b no data yet").await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn words_stay_whole_in_a_small_window() {
    let Some(browser) = Browser::start(900, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["--label", "nightly backup", "volumes/42"], "cat");
    let _waiter = waiter(&daemon, "resize", "volumes/42");
    browser.open(&page, "").await;
    browser
        .shows("contended", |text| text.contains("backup on"))
        .await;

    assert_eq!(browser.script(BROKEN_WORDS).await, serde_json::json!([]));
    browser.shot("small.png").await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_special_characters_of_a_name_are_escaped() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&[r"DOMAIN\büro", "می\u{200c}رود"], "cat");
    browser.open(&page, "").await;

    let has_both =
        |text: &str| text.contains(r"DOMAIN\\büro") && text.contains(r"می\xe2\x80\x8cرود");
    browser.shows("resources", has_both).await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn semaphore_shows_its_permits() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["--permits=1", "slots"], "cat");
    let _waiter = Running::start(daemon.rmctl(&["lock", "--permits=1", "slots", "--", "true"]));
    browser.open(&page, "").await;

    browser
        .shows("holders", |text| text.contains("holds 1 permit,"))
        .await;
    browser
        .shows("waiters", |text| text.contains("waits for 1 permit,"))
        .await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_command_spares_the_holder_of_another_path() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _ann = daemon.hold(&["--type=path", "users/ann"], "cat");
    let mut bob = daemon.hold(&["--type=path", "-s", "users/bob"], "cat");
    let read_users = ["lock", "--type=path", "-s", "users", "--", "true"];
    let mut reader = Running::start(daemon.rmctl(&read_users));
    browser.open(&page, "").await;
    browser
        .shows("advice", |text| text.contains("rmctl release"))
        .await;

    run_copied_command(&browser, &daemon).await;
    assert!(reader.end().success());
    bob.close_stdin();
    assert!(bob.end().success());
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_semaphore_shows_its_limit_and_no_command_that_stops_all_holders() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holders = [0; 3].map(|_| daemon.hold(&["--permits=3", "slots"], "cat"));
    let wait = |limit| Running::start(daemon.rmctl(&["lock", limit, "slots", "--", "true"]));
    let _waiter = wait("--permits=3");
    browser.open(&page, "").await;

    browser
        .shows("about", |text| text.contains("3 of 3 permits in use"))
        .await;
    let advice = browser
        .shows("advice", |text| text.contains("all 3 holders"))
        .await;
    assert!(!advice.contains("rmctl release"), "{advice}");

    let _other_limit = wait("--permits=4");
    browser.open(&page, "#2:736c6f74732334").await;
    browser
        .shows("doubts", |text| text.contains("in use with the limit 3"))
        .await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_points_to_the_held_path_that_covers_it() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["--type=path", "users"], "cat");
    browser.open(&page, "").await;

    let search = browser.find("#prefix").await;
    search.send_keys("users/ann").await.expect("typed");
    browser
        .shows("covering", |text| text == "Go to users")
        .await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_box_and_last_column_stay_on_a_phones_screen() {
    let Some(browser) = Browser::start(390, 800).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let name = "tenants/0123456789abcdef0123456789abcdef/volumes/42";
    let _holder = daemon.hold(&[name], "cat");
    let _waiter = waiter(&daemon, "report", name);
    browser.open(&page, "").await;
    browser
        .shows("contended", |text| text.contains("tenants"))
        .await;

    let edge = |selector: &str, side: &str| {
        format!("document.querySelector('{selector}').getBoundingClientRect().{side}")
    };
    let last_column = edge("#contended td:last-child", "right");
    browser
        .until(&format!(
            "{last_column} <= {}",
            edge("#contention", "right")
        ))
        .await;

    let position = format!("return {}", edge("#prefix", "top"));
    let before = browser.script(&position).await;
    browser
        .find("#prefix")
        .await
        .send_keys("x")
        .await
        .expect("typed");
    browser
        .shows("calm", |text| text.contains("matches this prefix"))
        .await;
    assert_eq!(browser.script(&position).await, before);
    browser.end().await;
}
