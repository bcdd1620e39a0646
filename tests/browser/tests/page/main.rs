//! Tests of the content and behavior of the `rmd` web page in a headless browser.
//!
//! The tests use `chromium` and `chromedriver` from the path, or the programs named by
//! `RM_CHROMIUM` and `RM_CHROMEDRIVER`. If these are missing, each test prints a notice and passes,
//! unless `CI` is set. If `RM_SHOTS` names a directory, the tests save screenshots there.
#![allow(clippy::print_stderr, reason = "a skipped test prints a notice")]

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, http};
use rm_test_support::process::{ChildGuard, Running, TIMEOUT};
use tempfile::TempDir;
use thirtyfour::Key;
use thirtyfour::prelude::*;

mod cluster;
mod faults;
mod navigation;
mod roles;

/// The interval at which the page is polled for the expected content.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A name that would run a script if the page interpreted it as markup.
const HOSTILE: &str = "<img src=x onerror=\"document.title='owned'\">";

/// A browser and its driver process. Both are stopped on drop.
struct Browser {
    _process: ChildGuard,
    driver: WebDriver,
    _dir: TempDir,
}

impl Browser {
    /// Starts a browser with the given window size. Returns `None` if no browser is installed.
    async fn start(width: u32, height: u32) -> Option<Self> {
        let chromedriver = named("RM_CHROMEDRIVER", "chromedriver");
        let chromium = named("RM_CHROMIUM", "chromium");
        let answers = |program: &str| Command::new(program).arg("--version").output().is_ok();
        if !answers(&chromedriver) || !answers(&chromium) {
            let how = "no browser: install chromium and chromium-driver (Debian), or set RM_CHROMIUM and RM_CHROMEDRIVER";
            assert!(env::var_os("CI").is_none(), "{how}");
            eprintln!("skipped: {how}");
            return None;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let mut command = Command::new(&chromedriver);
        command
            .arg("--port=0")
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut process = ChildGuard::spawn(&mut command).expect("started");
        let lines = process.stdout_lines();
        let line = lines
            .find("started successfully on port")
            .expect("chromedriver prints its port");
        let port = line
            .trim_end_matches('.')
            .rsplit(' ')
            .next()
            .expect("a port")
            .to_owned();
        let mut wanted = DesiredCapabilities::chrome();
        // Without an explicit path, the driver searches the default locations.
        if env::var_os("RM_CHROMIUM").is_some() {
            wanted.set_binary(&chromium).expect("a path");
        }
        let profile = format!("--user-data-dir={}", dir.path().display());
        let size = format!("--window-size={width},{height}");
        for argument in [
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--disable-dev-shm-usage",
            &profile,
            &size,
        ] {
            wanted.add_arg(argument).expect("an argument");
        }
        let driver = WebDriver::new(format!("http://127.0.0.1:{port}"), wanted).await;
        Some(Self {
            _process: process,
            driver: driver.expect("a browser"),
            _dir: dir,
        })
    }

    /// Waits until the text of an element satisfies `wanted`, and returns the text.
    async fn shows(&self, id: &str, wanted: impl Fn(&str) -> bool) -> String {
        let look = async {
            loop {
                let text = self.text(id).await;
                if wanted(&text) {
                    return text;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        match tokio::time::timeout(TIMEOUT, look).await {
            Ok(text) => text,
            Err(_) => panic!("#{id} still shows {:?}", self.text(id).await),
        }
    }

    async fn text(&self, id: &str) -> String {
        let element = self
            .driver
            .find(By::Id(id))
            .await
            .expect("the element exists");
        element.text().await.expect("its text")
    }

    async fn shot(&self, name: &str) {
        if let Some(dir) = env::var_os("RM_SHOTS") {
            let path = Path::new(&dir).join(name);
            self.driver.screenshot(&path).await.expect("a picture");
        }
    }

    async fn script(&self, script: &str) -> serde_json::Value {
        let done = self.driver.execute(script, Vec::new()).await;
        done.expect("the script runs").json().clone()
    }

    async fn open(&self, page: &str, fragment: &str) {
        let loaded = self.driver.goto(format!("http://{page}/{fragment}")).await;
        loaded.expect("the page loads");
    }

    async fn find(&self, selector: &str) -> WebElement {
        let found = self.driver.find(By::Css(selector)).await;
        found.expect("the element exists")
    }

    async fn click(&self, selector: &str) {
        self.find(selector).await.click().await.expect("clicked");
    }

    /// Waits until a JavaScript expression is true.
    async fn until(&self, condition: &str) {
        let script = format!("return Boolean({condition})");
        let wait = async {
            while self.script(&script).await != true {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let waited = tokio::time::timeout(TIMEOUT, wait).await;
        waited.unwrap_or_else(|_| panic!("still false: {condition}"));
    }

    async fn end(self) {
        self.driver.clone().quit().await.expect("the browser quits");
    }
}

fn named(variable: &str, usual: &str) -> String {
    env::var(variable).unwrap_or_else(|_| usual.into())
}

/// Holds the locks `job 000`, `job 001` and so on, with the given numbers.
fn hold_jobs(daemon: &Daemon, numbers: std::ops::Range<u32>) -> Running {
    let names = Vec::from_iter(numbers.map(|number| format!("job {number:03}")));
    daemon.hold(&Vec::from_iter(names.iter().map(String::as_str)), "cat")
}

fn waiter(daemon: &Daemon, label: &str, name: &str) -> Running {
    Running::start(daemon.rmctl(&["lock", "--label", label, name, "--", "true"]))
}

#[tokio::test(flavor = "multi_thread")]
async fn page_shows_holders_and_waiters_and_removes_finished_requests() {
    let Some(browser) = Browser::start(1_280, 1_000).await else {
        return;
    };
    let (daemon, page) = http::daemon(&["--name", "n1"]);
    let mut holder = daemon.hold(&["--label", "nightly backup", "volumes/42"], "cat");
    let _other = daemon.hold(&["-s", "config"], "sleep 600");
    let mut waiting = waiter(&daemon, "resize job 7", "volumes/42");

    browser
        .driver
        .goto(format!("http://{page}/"))
        .await
        .expect("the page loads");
    browser.shows("standing", |text| text == "ready").await;
    assert!(browser.text("members").await.contains("n1"));
    let listed = browser
        .shows("resources", |text| text.contains("volumes/42"))
        .await;
    assert!(listed.contains("config"), "{listed}");

    // Navigate with the keyboard only.
    let link = browser
        .driver
        .find(By::LinkText("volumes/42"))
        .await
        .expect("a link");
    link.send_keys(Key::Enter).await.expect("pressed");
    let holders = browser
        .shows("holders", |text| text.contains("holds it to write"))
        .await;
    assert!(holders.contains("nightly backup"), "{holders}");
    let waiters = browser
        .shows("waiters", |text| text.contains("resize job 7"))
        .await;
    assert!(waiters.contains("waits to write"), "{waiters}");
    browser.shot("desktop.png").await;

    let prefix = browser
        .driver
        .find(By::Id("prefix"))
        .await
        .expect("a field");
    prefix.send_keys("conf").await.expect("typed");
    browser
        .shows("resources", |text| {
            text.contains("config") && !text.contains("volumes")
        })
        .await;

    holder.close_stdin();
    assert!(holder.end().success());
    assert!(waiting.end().success());
    browser.shows("waiters", str::is_empty).await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn first_screen_names_the_holder_of_each_contended_lock() {
    let Some(browser) = Browser::start(1_280, 720).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _holders = ["a", "b", "calm"]
        .map(|name| daemon.hold(&["--label", &format!("job-{name}"), name], "cat"));
    let _waiters = ["a", "a", "b"].map(|name| waiter(&daemon, "report", name));
    let loaded = browser.driver.goto(format!("http://{page}/")).await;
    loaded.expect("the page loads");
    let names_both = |text: &str| text.contains("job-a on ") && text.contains("job-b on ");
    let text = browser.shows("contended", names_both).await;
    assert!(!text.contains("calm"), "{text}");
    let fits =
        "return document.getElementById('contended').getBoundingClientRect().bottom <= innerHeight";
    assert_eq!(browser.script(fits).await, true);
    browser.shot("contended.png").await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pile_up_behind_two_agents_is_explained_without_scrolling() {
    let Some(browser) = Browser::start(1_280, 800).await else {
        return;
    };
    let (daemon, page) = http::daemon(&["--lease", "5m"]);
    let agents = ["host-a", "host-b"].map(|name| Agent::with(&daemon, &["--name", name]));
    let hold = |agent: &Agent, flags: &[&str]| {
        Running::start(agent.rmctl(&[&["hold", "volumes/42"], flags].concat()))
    };
    let holder = hold(&agents[0], &["--label", "nightly backup"]);
    holder.lines.find("held").expect("granted");
    let waiters = agents.iter().cycle().take(30);
    // With a time limit, a command also retries a connection that a busy machine has delayed.
    let flags = ["--label", "resize", "--wait", "10m"];
    let _waiters = Vec::from_iter(waiters.map(|agent| hold(agent, &flags)));

    let loaded = browser.driver.goto(format!("http://{page}/")).await;
    loaded.expect("the page loads");
    browser
        .shows("waiters-title", |text| text.contains("30"))
        .await;
    // On a busy machine, the holder can miss a query.
    let is_complete =
        |row: &str| row.starts_with("volumes/42 nightly backup on ") && row.contains(" 30 ");
    browser.shows("contended", is_complete).await;
    assert!(browser.text("advice").await.contains("rmctl release"));
    assert_eq!(browser.script(BELOW_THE_FOLD).await, serde_json::json!([]));
    assert_eq!(browser.script(CONTRAST).await, serde_json::json!([]));
    browser.shot("pile-up.png").await;

    // The holder came first, so its bar is the longest.
    let widths = "return [...document.querySelectorAll('.bar')].map((bar) => bar.offsetWidth)";
    let widths: Vec<u64> = serde_json::from_value(browser.script(widths).await).expect("widths");
    assert!(
        widths[1..]
            .iter()
            .all(|&width| (1..=widths[0]).contains(&width)),
        "{widths:?}"
    );

    let expand = browser
        .driver
        .find(By::Id("expand"))
        .await
        .expect("a button");
    expand.send_keys(Key::Enter).await.expect("pressed");
    browser
        .shows("waiters", |text| text.matches("resize").count() == 30)
        .await;
    browser.end().await;
}

/// A script that returns the answers for which an operator would have to scroll.
const BELOW_THE_FOLD: &str = "
    return ['contended', 'holders', 'waiters', 'advice']
        .filter((id) => document.getElementById(id).getBoundingClientRect().bottom > innerHeight);
";

#[tokio::test(flavor = "multi_thread")]
async fn page_calls_no_lock_free_during_a_grace_period() {
    let Some(browser) = Browser::start(1_280, 800).await else {
        return;
    };
    let (_daemon, page) = http::daemon(&["--wait-if-empty", "--lease", "5m"]);
    let loaded = browser.driver.goto(format!("http://{page}/#1:78")).await;
    loaded.expect("the page loads");

    browser
        .shows("about", |text| text == "its holders are unknown")
        .await;
    assert_eq!(browser.text("standing").await, "not ready: grace period");
    assert_eq!(
        browser
            .text("scope")
            .await
            .matches("may still be held")
            .count(),
        1
    );
    assert_eq!(browser.text("none").await, "No resource is known.");
    browser.shot("grace.png").await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_chain_continues_through_a_holder_that_is_waiting() {
    let Some(browser) = Browser::start(1_280, 1_000).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let _last = daemon.hold(&["--label", "backup", "b"], "exec sleep 600");
    let rmctl = rm_test_support::cli::RMCTL.as_str();
    let inner = format!("exec {rmctl} lock --label move b -- true");
    let _relay = daemon.hold(&["--label", "move", "a"], &inner);
    let _first = waiter(&daemon, "report", "a");
    browser
        .driver
        .goto(format!("http://{page}/#1:61"))
        .await
        .expect("the page loads");
    let paths = browser.shows("paths", |text| !text.is_empty()).await;
    let holders = browser.text("holders").await;
    assert!(holders.contains("move on "), "{holders}");
    assert!(paths.contains("holds a and waits for b"), "{paths}");
    browser.shot("chain.png").await;
    let on = browser.driver.find(By::LinkText("Go to b")).await;
    on.expect("a link").click().await.expect("clicked");
    browser
        .shows("holders", |text| text.contains("backup on "))
        .await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_phone_details_appear_below_the_tapped_row() {
    let Some(browser) = Browser::start(500, 900).await else {
        return;
    };
    let (daemon, page) = http::daemon(&[]);
    let names: Vec<String> = (0..30).map(|number| format!("job {number:02}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let _holder = daemon.hold(&names, "exec sleep 600");
    let _waiter = waiter(&daemon, "report", "job 20");
    browser
        .driver
        .goto(format!("http://{page}/"))
        .await
        .expect("the page loads");
    // The waiter is listed first, although its lock is far down in the resource list.
    browser
        .shows("contended", |text| text.starts_with("job 20"))
        .await;
    for (list, name) in [("contended", "job 20"), ("resources", "job 07")] {
        let list = browser.driver.find(By::Id(list)).await.expect("a list");
        let link = list.find(By::LinkText(name)).await.expect("a link");
        link.click().await.expect("tapped");
        browser.shows("name", |text| text == name).await;
        browser
            .shows("holders", |text| text.contains("holds it"))
            .await;
        let gap = browser.script(GAP).await;
        let gap = gap.as_f64().expect("the details are in the tapped row");
        assert!((0.0..100.0).contains(&gap), "{gap}");
        browser.shot(&format!("phone {name}.png")).await;
    }
    browser.end().await;
}

/// A script that returns the vertical distance between the tapped row and the details.
const GAP: &str = "
    const detail = document.getElementById('detail');
    const link = detail.closest('li, #contention')?.querySelector('tr.chosen, a[aria-current]');
    return link ? detail.getBoundingClientRect().top - link.getBoundingClientRect().bottom : null;
";

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_strings_are_rendered_as_text_and_never_as_markup() {
    let Some(browser) = Browser::start(500, 1_600).await else {
        return;
    };
    let (daemon, page) = http::daemon(&["--name", "<b>n1</b>"]);
    let _holder = daemon.hold(
        &[
            "--label",
            "<script>document.title='owned'</script>",
            HOSTILE,
        ],
        "sleep 600",
    );
    let _waiter = waiter(&daemon, "<b>me</b>", HOSTILE);
    let hex: String = HOSTILE.bytes().map(|byte| format!("{byte:02x}")).collect();
    browser
        .driver
        .goto(format!("http://{page}/#1:{hex}"))
        .await
        .expect("the page loads");
    browser
        .shows("resources", |text| text.contains(HOSTILE))
        .await;
    browser.shows("name", |text| text == HOSTILE).await;
    browser
        .shows("holders", |text| text.contains("<script>"))
        .await;
    browser
        .shows("waiters", |text| text.contains("<b>me</b>"))
        .await;
    browser
        .shows("contended", |text| text.contains("<script>"))
        .await;
    assert_eq!(browser.text("server").await, "<b>n1</b>");
    let markup = browser
        .script("return document.querySelectorAll('main img, main script, main b').length")
        .await;
    assert_eq!(markup, 0);
    assert_eq!(
        browser.driver.title().await.expect("a title"),
        "<b>n1</b>: locks"
    );
    // The page must not overflow horizontally at phone width.
    let overhang = browser
        .script(
            "return document.documentElement.scrollWidth - document.documentElement.clientWidth",
        )
        .await;
    assert_eq!(overhang, 0);
    browser.shot("phone.png").await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn page_reports_an_unreachable_server_and_keeps_the_last_data() {
    let Some(browser) = Browser::start(1_000, 900).await else {
        return;
    };
    let (mut daemon, page) = http::daemon(&["--name", "n1"]);
    browser
        .driver
        .goto(format!("http://{page}/"))
        .await
        .expect("the page loads");
    browser.shows("standing", |text| text == "ready").await;
    assert_eq!(browser.text("gone").await, "");
    daemon.child.kill().expect("killed");
    let gone = browser.shows("gone", |text| !text.is_empty()).await;
    assert!(gone.contains("has been unreachable since"), "{gone}");
    assert_eq!(browser.text("server").await, "n1");
    assert_eq!(browser.text("standing").await, "unknown");
    browser.shot("gone.png").await;
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn page_shows_the_state_of_a_member_outside_its_cluster() {
    let Some(browser) = Browser::start(1_000, 900).await else {
        return;
    };
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
    let etcd = format!("etcd={}", silent.local_addr().expect("an address"));
    let (_daemon, page) = http::daemon(&["--coordinator", &etcd]);
    let loaded = browser.driver.goto(format!("http://{page}/")).await;
    loaded.expect("the page loads");

    let gone = browser.shows("gone", |text| !text.is_empty()).await;
    assert!(gone.contains("not a member of its cluster"), "{gone}");
    assert_eq!(browser.text("standing").await, "not ready: outside");
    browser.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn page_has_landmarks_labels_and_sufficient_contrast() {
    let Some(browser) = Browser::start(1_000, 900).await else {
        return;
    };
    let (_daemon, page) = http::daemon(&[]);
    browser
        .driver
        .goto(format!("http://{page}/"))
        .await
        .expect("the page loads");
    browser.shows("standing", |text| text == "ready").await;
    for selector in [
        "header",
        "main",
        "footer",
        "h1",
        "[role=search]",
        "html[lang]",
    ] {
        assert_eq!(
            browser
                .driver
                .find_all(By::Css(selector))
                .await
                .expect("found")
                .len(),
            1,
            "{selector}"
        );
    }
    let nameless = "return [...document.querySelectorAll('button, a, input')].filter(e => !(e.textContent.trim() || e.labels?.length)).length";
    assert_eq!(browser.script(nameless).await, 0);
    assert_eq!(browser.script(CONTRAST).await, serde_json::json!([]));
    browser.end().await;
}

/// A script that returns the text elements whose contrast with their background is below the WCAG
/// minimum of 4.5 to 1.
const CONTRAST: &str = "
    const rgb = (text) => text.match(/[\\d.]+/g).map(Number);
    const light = ([r, g, b]) => [r, g, b].map((v) => v / 255)
        .map((v) => v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4)
        .reduce((sum, v, at) => sum + v * [0.2126, 0.7152, 0.0722][at], 0);
    const ground = (element) => {
        for (let e = element; e; e = e.parentElement) {
            const color = rgb(getComputedStyle(e).backgroundColor);
            if (color.length === 3 || color[3] > 0) return color;
        }
        return [255, 255, 255];
    };
    return [...document.querySelectorAll('body *')]
        .filter((e) => [...e.childNodes].some((n) => n.nodeType === 3 && n.data.trim()) && e.offsetParent && !e.disabled)
        .filter((e) => {
            const [one, other] = [light(rgb(getComputedStyle(e).color)), light(ground(e))];
            return (Math.max(one, other) + 0.05) / (Math.min(one, other) + 0.05) < 4.5;
        })
        .map((e) => e.outerHTML.slice(0, 80));
";
