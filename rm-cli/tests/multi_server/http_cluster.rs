//! Tests of the cluster-wide HTTP pages and the log of one member, with a real etcd.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use rm_net::testing::Etcd;
use rm_test_support::cli::cluster::{DaemonCluster, start_member, until_members};
use rm_test_support::cli::http::{self, request};
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::process::{Lines, Running, code};
use rm_test_support::proxy::Proxy;
use rustix::process::Signal;
use serde_json::Value;

/// Polls `path` until the response satisfies `wanted`.
fn until_json(page: &str, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    http::get_until(page, path, |answer| {
        answer.status == 200 && wanted(&answer.json())
    })
    .json()
}

/// Waits until the member at `page` is ready in a cluster of two.
fn until_ready_pair(page: &str) {
    until_json(page, "/status", |status| {
        let count = status["cluster"]["members"].as_array().map_or(0, Vec::len);
        count == 2 && status["ready"] == true
    });
}

fn names(list: &Value) -> Vec<&str> {
    let resources = list["resources"].as_array().expect("a list").iter();
    let names = resources.map(|resource| resource["name"].as_str());
    names.map(|name| name.expect("a name")).collect()
}

#[test]
fn each_member_shows_cluster_wide_locks_and_waits_and_names_unresponsive_members() {
    let Some(etcd) = Etcd::start() else {
        return;
    };
    let coordinator = format!("etcd={}", etcd.endpoint());
    let member = |name: &str| {
        http::daemon(&[
            "--coordinator",
            &coordinator,
            "--name",
            name,
            "--lease",
            "15s",
        ])
    };
    let members: Vec<(Daemon, String)> = ["a", "b"].map(member).into();
    let (first, page) = &members[0];
    for (_, page) in &members {
        until_ready_pair(page);
    }
    // Use enough locks that each member manages some of them.
    let wanted: Vec<String> = (0..16).map(|number| format!("x{number:02}")).collect();
    let all: Vec<&str> = wanted.iter().map(String::as_str).collect();
    let _holder = first.hold(&all, "exec sleep 600");
    let path = "/resources?of=cluster&prefix=x";
    for (_, page) in &members {
        let own = until_json(page, "/resources?prefix=x", |_| true);
        assert!((1..16).contains(&names(&own).len()), "{own}");
        assert_eq!(names(&until_json(page, path, |_| true)), all);
    }
    let first_page = until_json(page, "/resources?of=cluster&prefix=x&limit=5", |_| true);
    let next = first_page["next"].as_str().expect("there are more");
    let rest = until_json(page, &format!("{path}&after={next}"), |_| true);
    assert_eq!(names(&rest), all[5..]);

    let waiter = |name: &&str| Running::start(first.rmctl(&["lock", name, "--", "true"]));
    let _waiters: Vec<_> = all.iter().map(waiter).collect();
    for (_, page) in &members {
        let told = until_json(page, "/waits", |told| {
            told["waits"].as_array().is_some_and(|all| all.len() == 16)
        });
        let waits = told["waits"].as_array().expect("a list");
        let servers = ["a", "b"].map(|name| waits.iter().any(|wait| wait["server"] == name));
        assert_eq!(servers, [true, true]);
        let spans: Vec<_> = waits
            .iter()
            .map(|wait| wait["waited_ms"].as_u64())
            .collect();
        assert!(spans.is_sorted_by(|one, other| one >= other), "{spans:?}");
        for name in &all {
            let why = until_json(page, &format!("/why?type=1&name={name}"), |_| true);
            assert_eq!(why["holders"][0]["kind"], "holds", "{why}");
        }
    }

    let (second, _) = &members[1];
    second.signal(Signal::STOP);
    // The first member's locks are still listed. By now, that member may also have taken over the
    // remaining locks.
    let told = until_json(page, path, |told| told["silent"][0] == "b");
    assert!(!names(&told).is_empty(), "{told}");
}

#[test]
fn each_member_shows_a_lock_as_its_root_does() {
    let Some(cluster) = DaemonCluster::start(&["a", "b"], &["--http=127.0.0.1:0"]) else {
        return;
    };
    let _holder = cluster.servers[0].hold(&["x"], "read line");
    let shown = objects(&cluster.servers[0].run(&["--json", "show", "x"])).remove(0);
    let token = shown["fence"].as_u64().expect("a fencing token");

    for server in &cluster.servers {
        let answer = http::get(&http::page(server), "/resource?type=1&name=x");
        assert_eq!(answer.status, 200, "{}", answer.body);
        assert_eq!(answer.json()["fence"], token);
    }
}

/// Two members, and a client that holds locks of both.
struct Pair {
    cluster: DaemonCluster,
    pages: [String; 2],
    /// One held lock of each member.
    locks: [String; 2],
    _holder: Running,
}

impl Pair {
    /// Starts the members, and then pauses the second one.
    fn with_paused_member(lease: &str) -> Option<Self> {
        let flags = ["--http=127.0.0.1:0", "--lease", lease];
        let cluster = DaemonCluster::start(&["a", "b"], &flags)?;
        let all: Vec<String> = (0..16).map(|number| format!("x{number:02}")).collect();
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let holder = cluster.servers[0].hold(&all, "exec sleep 600");

        let pages = [0, 1].map(|index| http::page(&cluster.servers[index]));
        let own_lock = |page: &String| names(&http::get(page, "/resources").json())[0].to_owned();
        let locks = pages.each_ref().map(own_lock);
        cluster.servers[1].signal(Signal::STOP);
        Some(Self {
            cluster,
            pages,
            locks,
            _holder: holder,
        })
    }
}

/// Sends a request without waiting for its response.
fn begin_request(page: &str, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(page).expect("connected");
    let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("sent");
    stream
}

#[test]
fn local_answers_overtake_queries_that_wait_for_another_member() {
    let Some(pair) = Pair::with_paused_member("5m") else {
        return;
    };
    let page = &pair.pages[0];
    let queries: Vec<_> = (0..32).map(|_| begin_request(page, "/waits")).collect();

    let own_lock = format!("/resource?type=1&name={}", pair.locks[0]);
    for path in ["/routez", "/readyz", &own_lock] {
        assert_eq!(http::get(page, path).status, 200, "{path}");
    }

    let is_answered = |query: &&TcpStream| {
        query.set_nonblocking(true).expect("a socket");
        query.peek(&mut [0]).is_ok()
    };
    let answered = queries.iter().filter(is_answered).count();
    assert!(answered <= queries.len() / 2, "{answered} came first");
}

#[test]
fn member_that_resumes_after_its_eviction_calls_no_held_lock_free() {
    let Some(pair) = Pair::with_paused_member("15s") else {
        return;
    };
    until_members(&pair.cluster.servers[0], 1);
    let path = format!("/resource?type=1&name={}", pair.locks[1]);
    let queries = [(); 32].map(|()| begin_request(&pair.pages[1], &path));

    pair.cluster.servers[1].signal(Signal::CONT);
    for query in queries {
        let answer = std::io::read_to_string(query).expect("an answer");
        let status = answer.split(' ').nth(1);
        assert!(matches!(status, Some("200" | "503")), "{answer}");
    }
}

#[test]
fn joining_member_calls_no_held_lock_free() {
    let Some(pair) = Pair::with_paused_member("5m") else {
        return;
    };
    let flags = ["--http=127.0.0.1:0", "--lease=5m", "--weight=16"];
    let joining = start_member(&pair.cluster.etcd.endpoint(), "c", &flags);
    let page = http::page(&joining);

    // The new member lists the locks that moved to it, but still awaits the paused member's report.
    let listed = http::get_until(&page, "/resources", |answer| answer.body.contains("\"x0"));
    let path = format!("/resource?type=1&name={}", names(&listed.json())[0]);
    let answer = http::get(&page, &path);
    assert!(
        answer.status == 503 || answer.body.contains("\"holds\""),
        "{}",
        answer.body
    );
}

#[test]
fn relay_of_a_cluster_answers_for_an_unheld_lock() {
    let Some(cluster) = DaemonCluster::start(&["a"], &[]) else {
        return;
    };
    let (relay, page) = http::daemon(&["--creditor", &cluster.endpoints()]);
    assert_eq!(code(&relay.run(&["lock", "x", "--", "true"])), Some(0));

    let answer = http::get(&page, "/resource?type=1&name=x");
    assert!(matches!(answer.status, 200 | 404), "{}", answer.body);
}

#[test]
fn show_fails_for_a_lock_of_a_crashed_member() {
    let Some(pair) = Pair::with_paused_member("5m") else {
        return;
    };
    pair.cluster.servers[1].signal(Signal::KILL);
    let output = pair.cluster.servers[0].run(&["show", &pair.locks[1]]);
    assert_eq!(code(&output), Some(75), "{output:?}");
}

#[test]
fn member_that_hears_of_its_own_departure_logs_no_eviction() {
    let Some(etcd) = Etcd::start() else {
        return;
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let proxy = runtime.block_on(Proxy::to(&etcd.endpoint()));
    let direct = format!("--coordinator=etcd={}", etcd.endpoint());
    let proxied = format!("--coordinator=etcd={}", proxy.endpoint);
    let _staying = Daemon::start_with(&[&direct, "--name=a"]);
    let mut leaving = Daemon::start_with_stderr(&[&proxied, "--name=b", "--http=127.0.0.1:0"]);
    let page = http::page(&leaving);
    until_ready_pair(&page);

    let log = Lines::of(leaving.child.stderr.take().expect("piped"));
    assert_eq!(request(&page, "PUT", "/log", "", "warn").status, 200);

    // The view without `b` now reaches `b` from `a` first.
    proxy.set_delays(Duration::ZERO, Duration::from_millis(200));
    leaving.signal(Signal::TERM);
    assert_eq!(log.find("evicted"), None);
}
