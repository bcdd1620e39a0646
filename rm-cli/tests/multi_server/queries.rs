//! One table that crosses the queries, the spellings of a lock's name and the conditions of the
//! servers. No query may call a held lock free, and with healthy servers each must be right.

use std::fmt::Write as _;
use std::process::Output;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::cluster::{DaemonCluster, until_members};
use rm_test_support::cli::{Daemon, http, objects, rmctl};
use rm_test_support::process::{Running, code, finish, stderr};
use rustix::process::Signal;
use serde_json::Value;

use crate::other_services::LONG;

const FLAGS: [&str; 3] = ["--http=127.0.0.1:0", "--lease", LONG];

/// One way to take a lock, and to name that lock in a query.
struct Spelling {
    /// The arguments of `rmctl lock`. Empty if the lock is unused.
    taken: &'static [&'static str],
    name: &'static str,
    type_id: u32,
    /// Whether the name is the resource's key, so that `release` would revoke the lock.
    is_key: bool,
}

#[rustfmt::skip]
const SPELLINGS: [Spelling; 9] = [
    Spelling { taken: &["nightly"], name: "nightly", type_id: 1, is_key: true },
    Spelling { taken: &["--mode=ex", "vg0"], name: "vg0", type_id: 6, is_key: true },
    Spelling { taken: &["--permits=2", "slots"], name: "slots", type_id: 2, is_key: false },
    Spelling { taken: &["--permits=2", "pr#7"], name: "pr#7", type_id: 2, is_key: false },
    Spelling { taken: &["--permits=2", "pool"], name: "pool#2", type_id: 2, is_key: true },
    Spelling { taken: &["--type=path", "/srv/data"], name: "/srv//data", type_id: 9, is_key: true },
    Spelling { taken: &["--type=path", "users"], name: "users/ann", type_id: 9, is_key: false },
    Spelling { taken: &["--type=path", "-s", "etc"], name: "etc/hosts", type_id: 9, is_key: false },
    Spelling { taken: &[], name: "unused", type_id: 1, is_key: true },
];

/// What a query says about a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Free,
    Busy,
    Unknown,
}

/// A command or a route. `{type}` and `{name}` stand for the parts of a [`Spelling`].
#[derive(Clone, Copy, Debug)]
enum Query {
    Command(&'static str),
    Route(&'static str),
}

const QUERIES: [Query; 13] = [
    Query::Command("wait -w0"),
    Query::Command("wait -w0 --type={type}"),
    Query::Command("watch"),
    Query::Command("show"),
    Query::Command("show --type={type}"),
    Query::Command("why"),
    Query::Command("ls"),
    Query::Command("tree"),
    Query::Command("release --force --reason=test"),
    Query::Command("release --force --reason=test --type={type}"),
    Query::Route("/why?type={type}&name={name}"),
    Query::Route("/resource?type={type}&name={name}"),
    Query::Route("/resources?of=cluster&prefix={name}"),
];

/// The addresses at which the queries are made.
struct Entrance<'a> {
    endpoint: &'a str,
    page: Option<&'a str>,
}

impl Query {
    /// Returns `false` if the query would change the lock, or is not about the whole lock.
    fn applies_to(self, spelling: &Spelling) -> bool {
        let (Self::Command(text) | Self::Route(text)) = self;
        let is_covered = spelling.type_id == 9 && !spelling.is_key;
        match text.split([' ', '?']).next() {
            _ if spelling.taken.is_empty() => true,
            Some("release") if text.contains("--type") => !spelling.is_key,
            Some("release") => spelling.type_id != 1,
            Some("/resource") => spelling.is_key && spelling.type_id != 9,
            Some("ls" | "tree" | "/resources") => !is_covered,
            _ => true,
        }
    }

    fn ask(self, entrance: &Entrance<'_>, spelling: &Spelling) -> Answer {
        let (Self::Command(text) | Self::Route(text)) = self;
        let text = text.replace("{type}", &spelling.type_id.to_string());
        if let Self::Route(_) = self {
            let path = text.replace("{name}", &spelling.name.replace('#', "%23"));
            let response = entrance.page.map(|page| http::get(page, &path));
            return response.as_ref().map_or(Answer::Unknown, read_response);
        }

        let mut command = rmctl(&["--json", "--endpoints", entrance.endpoint]);
        command.args(text.split(' ')).arg(spelling.name);
        if text == "watch" {
            let line = Running::start(command).lines.next();
            let line = line.map(|line| serde_json::from_str(&line).expect("an object"));
            return line.as_ref().map_or(Answer::Unknown, read_object);
        }
        read_output(&finish(command))
    }
}

fn read_output(output: &Output) -> Answer {
    let answers = Vec::from_iter(objects(output).iter().map(read_object));
    let has_doubt = |line: &str| line.contains(r#""doubts":[""#);
    match code(output) {
        Some(1) => Answer::Busy,
        Some(75) => Answer::Unknown,
        Some(0) if answers.contains(&Answer::Busy) => Answer::Busy,
        Some(0) if answers.contains(&Answer::Unknown) => Answer::Unknown,
        // An empty list has no line for its doubts.
        Some(0) if answers.is_empty() && stderr(output).lines().any(has_doubt) => Answer::Unknown,
        Some(0) => Answer::Free,
        _ => panic!("{output:?}"),
    }
}

fn read_response(response: &http::Answer) -> Answer {
    match response.status {
        200 => read_object(&response.json()),
        404 => Answer::Free,
        503 => Answer::Unknown,
        _ => panic!("{response:?}"),
    }
}

fn read_object(object: &Value) -> Answer {
    let list = |field: &str| object[field].as_array().map_or(&[][..], Vec::as_slice);
    let is_listed = !object["debtors"].is_null() || !object["lent"].is_null();
    let is_held = list("entries").iter().any(|it| it["kind"] != "caches");
    match object["state"].as_str() {
        Some("free") => Answer::Free,
        Some("unknown") => Answer::Unknown,
        Some(_) => Answer::Busy,
        None if is_listed || is_held || !list("resources").is_empty() => Answer::Busy,
        None if !list("doubts").is_empty() || object["omitted"].as_u64() > Some(0) => {
            Answer::Unknown
        }
        None => Answer::Free,
    }
}

/// Which answers are acceptable besides the true one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Demand {
    /// Only the true answer, unless a list does not match the spelling.
    Truth,
    /// Any answer but `Free` for a held lock.
    Caution,
}

/// Makes every query about every spelling, and panics with a list of the unacceptable answers.
fn check(endpoint: &str, page: Option<&str>, demand: Demand) {
    let entrance = Entrance { endpoint, page };
    let check_spelling = |spelling: &Spelling| {
        let mut faults = String::new();
        for query in QUERIES.into_iter().filter(|it| it.applies_to(spelling)) {
            let is_unlisted = spelling.name.starts_with('/') && is_list(query);
            let is_acceptable = |answer| match (spelling.taken.is_empty(), demand) {
                (true, Demand::Truth) => answer == Answer::Free,
                (true, Demand::Caution) => true,
                (false, Demand::Truth) if !is_unlisted => answer == Answer::Busy,
                (false, _) => answer != Answer::Free,
            };

            // A busy machine can delay an answer. It never excuses the answer `Free`.
            let mut answers = (0..5).map(|_| query.ask(&entrance, spelling));
            let answer = answers.find(|&answer| is_acceptable(answer) || answer == Answer::Free);
            if !answer.is_some_and(is_acceptable) {
                let _ = writeln!(faults, "{query:?} for {}: {answer:?}", spelling.name);
            }
        }
        faults
    };

    // Most queries only wait for an unresponsive node.
    let faults: String = std::thread::scope(|scope| {
        let rows = SPELLINGS
            .each_ref()
            .map(|it| scope.spawn(|| check_spelling(it)));
        rows.into_iter()
            .map(|row| row.join().expect("no panic"))
            .collect()
    });
    assert!(faults.is_empty(), "{faults}");
}

fn is_list(query: Query) -> bool {
    matches!(query, Query::Command("ls" | "tree"))
        || matches!(query, Query::Route(path) if path.starts_with("/resources"))
}

/// Takes the locks of all spellings.
fn hold_all(endpoint: &str) -> Vec<Running> {
    let hold = |spelling: &Spelling| {
        let mut command = rmctl(&["--endpoints", endpoint, "lock"]);
        command
            .args(spelling.taken)
            .args(["-c", "echo in; exec cat"]);
        let holder = Running::start(command);
        assert_eq!(holder.lines.next().as_deref(), Some("in"));
        holder
    };
    let used = SPELLINGS.iter().filter(|it| !it.taken.is_empty());
    used.map(hold).collect()
}

/// Takes the locks of all spellings, and pauses their holders.
fn hold_all_and_stall(endpoint: &str) -> Vec<Running> {
    let holders = hold_all(endpoint);
    for holder in &holders {
        holder.signal(Signal::STOP);
    }
    holders
}

fn start_cluster() -> Option<(DaemonCluster, String)> {
    let cluster = DaemonCluster::start(&["a", "b", "c"], &FLAGS)?;
    let page = http::page(&cluster.servers[0]);
    Some((cluster, page))
}

#[test]
fn healthy_cluster_behind_an_agent() {
    let Some((cluster, page)) = start_cluster() else {
        return;
    };
    let agent = Agent::of(&cluster.servers[0]);
    let _holders = hold_all(&agent.address);
    check(&agent.address, Some(&page), Demand::Truth);
}

#[test]
fn server_that_has_crashed_while_the_holders_stall() {
    let mut server = Daemon::start_with(&FLAGS);
    let _holders = hold_all_and_stall(&server.address);
    server.kill_and_start_again_with(&FLAGS);
    check(&server.address, Some(&http::page(&server)), Demand::Caution);
}

#[test]
fn agent_whose_server_is_down() {
    let mut server = Daemon::start_with(&FLAGS);
    let agent = Agent::of(&server);
    let _holders = hold_all(&server.address);
    server.child.kill_and_wait();
    check(&agent.address, None, Demand::Caution);
}

#[test]
fn member_that_has_crashed() {
    let Some((mut cluster, page)) = start_cluster() else {
        return;
    };
    let _holders = hold_all(&cluster.servers[0].address);
    cluster.servers[2].child.kill_and_wait();
    check(&cluster.servers[0].address, Some(&page), Demand::Caution);
}

#[test]
fn member_that_has_handed_over_while_the_holders_stall() {
    let Some((cluster, page)) = start_cluster() else {
        return;
    };
    let _holders = hold_all_and_stall(&cluster.servers[0].address);
    cluster.servers[2].signal(Signal::TERM);
    for server in &cluster.servers[..2] {
        until_members(server, 2);
    }
    check(&cluster.servers[0].address, Some(&page), Demand::Caution);
}

#[test]
fn top_includes_a_member_that_it_missed_at_its_start() {
    let Some(pair) = crate::other_services::Pair::start(LONG) else {
        return;
    };
    pair.cut_off_a();
    let top = Running::start(pair.b.rmctl(&["--json", "top", "--interval=5s"]));
    top.errors.find("member a").expect("a notice");
    pair.proxy.set(rm_test_support::proxy::Cable::Good);

    let line = top.lines.next().expect("a sample");
    let sample: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!(
        sample["servers"].as_array().map(Vec::len),
        Some(2),
        "{line}"
    );
}

#[test]
fn watch_moves_to_another_member_if_its_only_endpoint_stops() {
    let Some((cluster, _)) = start_cluster() else {
        return;
    };
    let watch = Running::start(cluster.servers[0].rmctl(&["--json", "watch", "x"]));
    watch.lines.next().expect("a line");

    cluster.servers[0].signal(Signal::TERM);
    until_members(&cluster.servers[1], 2);
    let _holder = cluster.servers[1].hold(&["x"], "read line");
    watch.lines.find(r#""state":"held""#).expect("a line");
}
