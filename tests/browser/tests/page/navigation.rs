//! Tests of the keyboard's focus, the scroll position, the search and the pages of the list.

use rm_test_support::cli::http;
use rm_test_support::process::Running;
use rustix::process::Signal;
use thirtyfour::Key;

use super::{Browser, hold_jobs, waiter};

/// The link of the last row of the lock list.
const LAST_LINK: &str = "#resources > li:last-child > a";

/// Returns the condition that the element with `selector` has the focus.
fn has_focus(selector: &str) -> String {
    format!("document.activeElement.matches('{selector}')")
}

/// Returns the condition that the element with `selector` is entirely within the window.
fn is_in_view(selector: &str) -> String {
    let bounds = format!("document.querySelector('{selector}').getBoundingClientRect()");
    format!("{bounds}.top > -1 && {bounds}.bottom < innerHeight + 1")
}

#[tokio::test(flavor = "multi_thread")]
async fn focus_stays_on_its_lock_while_the_rows_change() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let mut holders = ["a", "b", "c"].map(|name| daemon.hold(&[name], "cat"));
    browser.open(&page, "").await;

    // The rows are in the order of their oldest requests.
    let mut waiters = Vec::new();
    for (count, name) in (1..).zip(["a", "b", "c", "b"]) {
        waiters.push(waiter(&daemon, "report", name));
        http::get_until(&page, "/waits", |told| {
            told.json()["waits"][count - 1].is_object()
        });
    }
    let names = "[...document.querySelectorAll('#contended a')].map((it) => it.text).join('')";
    browser.until(&format!("{names} === 'abc'")).await;

    let link = r##"#contended a[href="#1:63"]"##;
    let watch = "window.blurs = 0; addEventListener('focusout', () => blurs++)";
    browser
        .script(&format!(
            "document.querySelector('{link}').focus(); {watch}"
        ))
        .await;

    // One row disappears, and then the focused row passes another one.
    holders[0].close_stdin();
    browser.until(&format!("{names} === 'bc'")).await;
    waiters[1].signal(Signal::TERM);
    browser.until(&format!("{names} === 'cb'")).await;

    let is_undisturbed = format!("return {} && blurs === 0", has_focus(link));
    assert_eq!(browser.script(&is_undisturbed).await, true);
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn focus_stays_in_the_section_of_a_lock_that_disappears() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let mut holder = daemon.hold(&["a"], "cat");
    browser.open(&page, "").await;
    browser
        .shows("resources", |text| text.starts_with('a'))
        .await;
    browser
        .script("document.querySelector('#resources a').focus()")
        .await;

    holder.close_stdin();
    browser.until(&has_focus("#locks")).await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_key_returns_from_the_details_to_their_row() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holder = hold_jobs(&daemon, 0..40);
    browser.open(&page, "").await;
    browser
        .shows("resources", |text| text.contains("job 039"))
        .await;

    for (selector, key) in [("#detail-title", Key::Escape), ("#close", Key::Enter)] {
        let link = browser.find(LAST_LINK).await;
        link.send_keys(Key::Enter).await.expect("pressed");
        browser.until(&has_focus("#detail-title")).await;

        let element = browser.find(selector).await;
        element.send_keys(key).await.expect("pressed");
        browser.until(&has_focus(LAST_LINK)).await;
    }
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn skip_link_leads_to_the_table_and_keeps_the_selection() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (_daemon, page) = http::daemon(&[]);
    browser.open(&page, "#1:78").await;
    let link = browser.find(".skip").await;
    link.send_keys(Key::Enter).await.expect("pressed");

    assert_eq!(browser.script("return location.hash").await, "#1:78");
    browser.until(&has_focus("#contended-title")).await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn page_whose_locks_are_gone_is_replaced_by_the_first() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _first = hold_jobs(&daemon, 0..1);
    let mut others = hold_jobs(&daemon, 1..131);
    browser.open(&page, "").await;
    browser
        .shows("resources", |text| text.contains("job 099"))
        .await;
    browser.click("#next").await;
    browser
        .shows("resources", |text| text.starts_with("job 100"))
        .await;

    others.close_stdin();
    browser
        .shows("resources", |text| text.starts_with("job 000"))
        .await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_phone_the_subject_of_a_tap_is_in_view() {
    let Some(browser) = Browser::start(500, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holder = hold_jobs(&daemon, 0..160);
    browser.open(&page, "").await;
    browser
        .shows("resources", |text| text.contains("job 099"))
        .await;

    // The second tap is on the selected lock.
    let row = "#resources > li:nth-child(50) > a";
    let link = format!("document.querySelector('{row}')");
    for _ in 0..2 {
        let tap = format!("{link}.scrollIntoView(false); {link}.click()");
        browser.script(&tap).await;
        browser
            .shows("holders", |text| text.contains("holds it"))
            .await;
        browser.until(&is_in_view("#detail")).await;
    }

    browser.click("#close").await;
    browser.until(&is_in_view(row)).await;

    browser.click("#next").await;
    browser
        .shows("resources", |text| text.starts_with("job 100"))
        .await;
    browser.until(&is_in_view("#resources a")).await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_a_request_that_waits_at_a_path_above() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["--type=path", "--label=export", "users"], "cat");
    let request = ["lock", "--type=path", "users/ann", "--", "true"];
    let _waiter = Running::start(daemon.rmctl(&request));
    browser.open(&page, "").await;
    let search = browser.find("#prefix").await;
    search.send_keys("users/ann").await.expect("typed");

    browser
        .shows("none", |text| text.contains("at the path users"))
        .await;
    browser
        .shows("contended", |text| text.starts_with("users export on "))
        .await;
    browser
        .shows("waiters", |text| {
            text.contains("waits to write a path below it")
        })
        .await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_that_is_longer_than_any_name_has_no_match() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let (_daemon, page) = http::daemon(&[]);
    browser.open(&page, "").await;
    let paste = "const field = document.getElementById('prefix');
        field.value = '語'.repeat(90);
        field.dispatchEvent(new Event('input'));";
    browser.script(paste).await;

    browser
        .shows("none", |text| text.contains("match this prefix"))
        .await;
    browser.end().await;
}
