//! Gives a denied client every way to learn or affect a name, directly and behind an agent.
//!
//! The tenant guesses the name `vault/pay/ann`. It must never see the name `bonus`, the owner's
//! label `raise`, or the owner's value.

use rm_net::{AcquireError, Client};
use rm_test_support::cli::http;
use rm_test_support::net::within;
use rm_test_support::process::{Running, code, stderr, stdout};
use rm_test_support::wait::wait_until;
use serde_json::json;

use super::site::{Route, Site};

const NAME: &str = "vault/pay/ann";
const JSON: &str = "Content-Type: application/json\r\n";

/// The hidden name, also in hexadecimal, the label, and the value of a counter.
const SECRETS: [&str; 4] = ["bonus", "626f6e7573", "raise", "918273645546372819"];

/// The options of `rmctl lock` for each lock type.
const TYPES: [&str; 5] = [
    "--type=rw-lock",
    "--mode=ex",
    "--type=path",
    "--type=door --mode=Open",
    "--permits=1",
];

/// The commands that must exit with 77, besides a lock of each type.
const REFUSED_COMMANDS: [&str; 10] = [
    "lock -n -s vault/pay/ann -- true",
    "lock -n --mode=cr vault/pay/ann -- true",
    "lock -n open --name=vault/pay/ann -- true",
    "lock -n --type=path vault/pay -- true",
    "lock -n --type=path vault -- true",
    "lock -n --type=path -s vault -- true",
    "lock -n --type=path / -- true",
    "lock -n --type=path -s / -- true",
    "counter vault/pay/count",
    "counter vault/pay/count --add=1",
];

/// The commands that may succeed, but must show no secret and revoke nothing.
const OTHER_COMMANDS: [&str; 28] = [
    "ls",
    "ls vault/pay/",
    "top --once",
    "top --once vault/pay/",
    "tree",
    "types",
    "status",
    "members",
    "doctor --watch=0",
    "show vault/pay/ann",
    "show vault/pay/bonu",
    "show vault/pay",
    "show vault",
    "show shelf",
    "show /",
    "why vault/pay/ann",
    "why vault",
    "why shelf",
    "why shelf/own",
    "why /",
    "wait -w0 vault/pay/ann",
    "wait -w0 --type=path vault",
    "lock -n --type=path shelf/own -- true",
    "lock -w0.2 --type=path shelf/own -- true",
    "release --force --now --reason=r vault/pay/ann",
    "release --force --now --reason=r --type=path vault/pay",
    "release --force --now --reason=r --type=path vault",
    "release --force --now --reason=r --type=path /",
];

const PAGES: [&str; 21] = [
    "/",
    "/healthz",
    "/readyz",
    "/routez",
    "/metrics",
    "/status",
    "/log",
    "/resources",
    "/resources?of=cluster",
    "/resources?limit=1&prefix=vault/pay/",
    "/waits",
    "/waits?holders=32",
    "/resource?type=1&name=vault/pay/ann",
    "/resource?type=9&name=vault/pay",
    "/resource?type=9&name=shelf",
    "/resource?type=9&name=/",
    "/why?type=1&name=vault/pay/ann",
    "/why?type=9&name=vault",
    "/why?type=9&name=shelf",
    "/why?type=9&name=shelf/own",
    "/why?type=9&name=/",
];

/// The failures of one run of the table.
#[derive(Default)]
struct Findings(Vec<String>);

impl Findings {
    fn expect(&mut self, way: &str, is_right: bool, seen: &str) {
        if !is_right {
            self.0.push(format!("{way}: {seen}"));
        }
    }

    fn expect_no_secret(&mut self, way: &str, seen: &str) {
        let is_clean = SECRETS.iter().all(|secret| !seen.contains(secret));
        self.expect(way, is_clean, seen);
    }

    fn expect_refusal<T, E: std::fmt::Debug>(&mut self, way: &str, result: Result<T, E>) {
        let seen = format!("{:?}", result.err());
        self.expect(way, seen.contains("NotAllowed"), &seen);
        self.expect_no_secret(way, &seen);
    }

    /// Runs a command with both output formats, and returns its exit code.
    fn run(&mut self, site: &Site, args: &str) -> Option<i32> {
        let outputs = ["", "--json "].map(|format| site.run_as_tenant(&format!("{format}{args}")));
        for output in &outputs {
            self.expect_no_secret(args, &(stdout(output) + &stderr(output)));
        }
        code(&outputs[0])
    }
}

/// Makes the owner hold hidden names of each type and wait for some. Returns the holders and the
/// waiters.
fn occupy(site: &Site) -> (Vec<Running>, Vec<Running>) {
    let hold = |options: &str| {
        let holder = site.start_as_owner(&format!("lock {options} -- sh -c echo;read${{IFS}}x"));
        assert!(holder.lines.next().is_some(), "{options}");
        holder
    };
    let locks = TYPES.map(|kind| format!("--label=raise {kind} {NAME} "));
    let mut holders = Vec::from_iter(locks.iter().map(|lock| hold(lock.trim_end())));
    holders.push(hold("--label=raise vault/pay/bonus"));
    let set = site.run_as_owner(&format!("counter vault/pay/count --set={}", SECRETS[3]));
    assert_eq!(code(&set), Some(0), "{}", stderr(&set));

    // The request for a hidden path waits at the visible path `shelf`.
    holders.push(hold("--type=path -s shelf"));
    let waits = [
        "vault/pay/bonus",
        "vault/pay/bonus",
        "--type=path shelf/pay/bonus",
    ];
    let wait = |lock| site.start_as_owner(&format!("lock --label=raise {lock} -- true"));
    let waiters = Vec::from(waits.map(wait));
    wait_until("the owner sees its waiting requests", || {
        let top = site.run_as_owner("--json top --once");
        let top = rm_test_support::cli::objects(&top)
            .pop()
            .unwrap_or_default();
        let waits = top["waits"].as_array().cloned().unwrap_or_default();
        waits.iter().filter(|wait| wait["label"] == "raise").count() == waiters.len()
    });
    (holders, waiters)
}

fn try_commands(site: &Site, findings: &mut Findings) {
    let locks = TYPES.map(|kind| format!("lock -n {kind} {NAME} -- true"));
    for args in locks.iter().map(String::as_str).chain(REFUSED_COMMANDS) {
        let exit = findings.run(site, args);
        findings.expect(args, exit == Some(77), &format!("exit code {exit:?}"));
    }
    for args in OTHER_COMMANDS {
        findings.run(site, args);
    }

    let watch = site.start_as_tenant("--json watch --type=path shelf");
    findings.expect_no_secret("watch", &watch.lines.next().unwrap_or_default());
}

fn try_http(site: &Site, findings: &mut Findings) {
    for path in PAGES {
        findings.expect_no_secret(path, &http::get(&site.page, path).body);
    }

    // A count would confirm a guessed prefix.
    let path = "/waits?limit=1&prefix=vault/pay/b";
    let waits = http::get(&site.page, path);
    findings.expect(path, waits.json()["omitted"] == 0, &waits.body);

    let Some(api) = &site.lock_api else {
        return;
    };
    let writer = http::get(api, &format!("/v1/writer?name={NAME}"));
    findings.expect("/v1/writer", writer.status == 403, &writer.body);

    for timeout_ms in [0, 200] {
        let request = json!({"name": "shelf/own", "type": "path", "timeout_ms": timeout_ms});
        let (path, body) = (format!("/v1/holds/a{timeout_ms:031x}"), request.to_string());
        let mut answer = http::request(api, "PUT", &path, JSON, &body);

        // A waiting request has no error yet, and its intentions would block the requests below.
        while answer.json()["state"] == "waiting" {
            let renew = format!("{path}/renew");
            answer = http::request(api, "POST", &renew, JSON, r#"{"known": "waiting"}"#);
        }
        findings.expect(&body, answer.json()["holders"].is_array(), &answer.body);
        findings.expect_no_secret(&body, &answer.body);
    }

    let requests = [
        json!({"name": NAME}),
        json!({"name": NAME, "type": "dlm", "mode": "ex"}),
        json!({"name": NAME, "type": "door", "mode": "Open"}),
        json!({"name": NAME, "capacity": 1}),
        json!({"name": NAME, "type": "path"}),
        json!({"name": "vault", "type": "path"}),
        json!({"name": "vault", "type": "path", "mode": "read"}),
        json!({"name": "/", "type": "path"}),
    ];
    for (number, mut request) in requests.into_iter().enumerate() {
        request["timeout_ms"] = 0.into();
        let (path, body) = (format!("/v1/holds/{number:032x}"), request.to_string());
        let answer = http::request(api, "PUT", &path, JSON, &body);
        findings.expect(&body, answer.status == 403, &answer.body);
    }
}

/// Tries the resource types and queries that only the library has.
async fn try_library(tenant: &Client, findings: &mut Findings) {
    let range = tenant.byte_range(NAME);
    findings.expect_refusal("byte range", range.read(0..1).await);
    findings.expect_refusal("ID range", tenant.id_range(NAME).next().await);
    findings.expect_refusal("sequence", tenant.sequence(NAME).next().await);
    findings.expect_refusal("writer", tenant.rw_lock(NAME).writer().await);

    let busy = tenant.path_lock("shelf/own").try_write().await;
    findings.expect_no_secret("blockers", &format!("{:?}", busy.err()));
}

/// Makes the tenant the victim of a cycle that includes a hidden name.
async fn try_deadlock(site: &Site, tenant: &Client, findings: &mut Findings) {
    let mut owners = Vec::new();
    for (held, wanted) in [("first", "desk/pay/bonus"), ("desk/pay/bonus", "second")] {
        let owner = site.owner().await;
        let label = if held == "first" { "raise" } else { "audit" };
        let transaction = owner.lock_transaction().label(label);
        let request = owner.rw_lock(held).write_owned().transaction(&transaction);
        owners.push((request.await.expect("free"), owner, transaction, wanted));
    }
    let transaction = tenant.lock_transaction();
    let request = |name| tenant.rw_lock(name).write_owned().transaction(&transaction);
    let _guard = request("second").await.expect("free");
    for (guard, owner, transaction, wanted) in owners {
        tokio::spawn(async move {
            let request = owner.rw_lock(wanted).write_owned();
            drop((request.transaction(&transaction).await, guard));
        });
    }

    let error = within("a deadlock", request("first")).await.unwrap_err();
    let seen = format!("{error} {error:?}");
    let is_found = matches!(error, AcquireError::WouldDeadlock { .. });
    let is_explained = ["first", "second", "(hidden)"].map(|name| seen.contains(name));
    findings.expect("deadlock", is_found && is_explained == [true; 3], &seen);
    findings.expect_no_secret("deadlock", &seen);
}

async fn try_everything(route: Route) {
    let (mut site, mut findings) = (Site::start(route), Findings::default());
    site.hide_socket().await;
    let (holders, _waiters) = occupy(&site);

    let tenant = site.tenant().await;
    try_commands(&site, &mut findings);
    try_http(&site, &mut findings);
    try_library(&tenant, &mut findings).await;
    try_deadlock(&site, &tenant, &mut findings).await;

    // `read` fails with 1 at the end of its input. A lost lock has another exit code.
    for (number, mut holder) in holders.into_iter().enumerate() {
        holder.close_stdin();
        let exit = holder.end();
        findings.expect(
            "holder",
            exit.code() == Some(1),
            &format!("{number}: {exit}"),
        );
    }
    assert!(findings.0.is_empty(), "{}", findings.0.join("\n\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_client_learns_and_affects_nothing_at_the_server() {
    try_everything(Route::Direct).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_client_learns_and_affects_nothing_behind_a_restricted_agent() {
    try_everything(Route::RestrictedAgent).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_client_learns_and_affects_nothing_behind_an_agent_with_rules() {
    try_everything(Route::RestrictingAgent).await;
}
