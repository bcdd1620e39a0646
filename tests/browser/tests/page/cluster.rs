//! Tests of the page of a cluster member, with a real etcd.

use rm_test_support::cli::cluster::{DaemonCluster, until_members};
use rm_test_support::cli::http;
use rustix::process::Signal;

use super::{Browser, hold_jobs};

#[tokio::test(flavor = "multi_thread")]
async fn silent_member_is_named_and_its_lock_is_not_called_free() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    // With this lease, the silent member is not evicted during the test.
    let flags = ["--http=127.0.0.1:0", "--lease=5m"];
    let Some(cluster) = DaemonCluster::start(&["a", "b"], &flags) else {
        return browser.end().await;
    };
    let _holder = hold_jobs(&cluster.servers[0], 0..32);
    let pages = [0, 1].map(|index| http::page(&cluster.servers[index]));
    let locks = pages
        .each_ref()
        .map(|page| http::get(page, "/resources").json());
    let [own, other] = locks.each_ref().map(|list| &list["resources"][0]);

    let fragment = format!("#1:{}", other["name_hex"].as_str().expect("a name"));
    browser.open(&pages[0], &fragment).await;
    browser
        .shows("holders", |text| text.contains("holds it"))
        .await;

    cluster.servers[1].signal(Signal::STOP);
    browser
        .shows("members", |text| text.contains("joined, did not answer"))
        .await;
    browser
        .shows("about", |text| text.ends_with("its holders are unknown"))
        .await;
    browser
        .shows("scope", |text| text.contains("server b is not responding"))
        .await;
    let own = own["name"].as_str().expect("a name");
    browser.shows("resources", |text| text.contains(own)).await;
    browser.shot("silent.png").await;

    cluster.servers[1].signal(Signal::CONT);
    browser
        .shows("holders", |text| text.contains("holds it"))
        .await;
    browser.shows("scope", str::is_empty).await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_member_is_named_until_it_returns_and_a_drained_one_is_not() {
    let Some(browser) = Browser::start(1_280, 900).await else {
        return;
    };
    let flags = ["--http=127.0.0.1:0"];
    let Some(mut cluster) = DaemonCluster::start(&["a", "b", "c"], &flags) else {
        return browser.end().await;
    };
    browser.open(&http::page(&cluster.servers[0]), "").await;

    cluster.servers[1].signal(Signal::TERM);
    until_members(&cluster.servers[0], 2);
    cluster.servers[2].child.kill_and_wait();
    until_members(&cluster.servers[0], 1);
    let notice = "the cluster runs without its member c, which left without a drain";
    browser.shows("lost", |text| text == notice).await;

    cluster.join("c");
    browser.shows("lost", str::is_empty).await;
    browser.end().await;
}
