//! Tests of the queries when many requests wait, or when they wait behind agents.

use std::future::IntoFuture as _;

use rm_net::Client;
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::net::connect;
use rm_test_support::process::{Running, code, stdout};
use rm_test_support::wait::wait_until;
use serde_json::Value;
use tokio::runtime::Runtime;

/// A server with the agents `host-a` and `host-b`.
struct Site {
    server: Daemon,
    agents: [Agent; 2],
    runtime: Runtime,
}

impl Site {
    fn start() -> Self {
        let server = Daemon::start();
        let agent = |name| Agent::with(&server, &["--name", name]);
        Self {
            agents: ["host-a", "host-b"].map(agent),
            server,
            runtime: Runtime::new().expect("a runtime"),
        }
    }

    fn client(&self, address: &str, name: &str) -> Client {
        self.runtime.block_on(connect(address, name))
    }

    /// Starts a request that is expected to wait.
    fn request(&self, client: &Client, name: &str) {
        let request = client.rw_lock(name).write_owned().label("resize");
        self.runtime.spawn(request.into_future());
    }

    /// Starts `count` clients behind each of `agents`, which each wait for the lock `name`.
    fn queue(&self, agents: &[Agent], name: &str, count: usize) -> Vec<Client> {
        let mut clients = Vec::new();
        for (number, agent) in agents.iter().cycle().take(count * agents.len()).enumerate() {
            let client = self.client(&agent.address, &format!("job/{number}"));
            self.request(&client, name);
            clients.push(client);
        }
        clients
    }
}

fn hold(agent: &Agent, label: &str, name: &str) -> Running {
    let holder = Running::start(agent.rmctl(&["hold", "--label", label, name]));
    holder.lines.find("held").expect("granted");
    holder
}

/// Waits until `top` on the host of `agent` prints an object that satisfies `is_expected`.
fn until_top(agent: &Agent, is_expected: impl Fn(&Value) -> bool) -> Value {
    wait_until("top has the expected output", || {
        let top = objects(&agent.run(&["--json", "top", "--interval", "50ms"])).pop();
        top.clone().filter(&is_expected).ok_or(top)
    })
}

#[test]
fn why_counts_the_queue_of_an_agent_without_a_loan() {
    let site = Site::start();
    let _holder = hold(&site.agents[0], "backup", "x");
    let _waiters = site.queue(&site.agents, "x", 15);

    let is_whole = |told: &Value| told["waiting"] == 30 && told["waiting_precision"] == "exact";
    site.server.until_object(&["--json", "why", "x"], is_whole);
}

#[test]
fn why_counts_the_readers_that_share_a_want_in_each_of_many_clients() {
    let site = Site::start();
    let _holder = hold(&site.agents[0], "backup", "x");
    let address = &site.agents[1].address;
    let clients =
        Vec::from_iter((0..300).map(|number| site.client(address, &format!("job/{number}"))));
    for client in clients.iter().cycle().take(900) {
        let request = client.rw_lock("x").read_owned();
        site.runtime.spawn(request.into_future());
    }

    let is_whole = |told: &Value| told["waiting"] == 900;
    site.server.until_object(&["--json", "why", "x"], is_whole);
}

#[test]
fn why_fits_on_one_screen_with_hundreds_of_waiters() {
    let site = Site::start();
    let _holder = hold(&site.agents[0], "backup", "x");
    let _waiters = site.queue(&site.agents, "x", 150);

    // The estimate may include the loans of the holder and of its agent.
    let is_whole = |told: &Value| (300..=302).contains(&told["waiting"].as_u64().unwrap_or(0));
    site.server.until_object(&["--json", "why", "x"], is_whole);

    let text = stdout(&site.server.run(&["why", "x"]));
    let rows = text.lines().map(|line| line.len().div_ceil(80).max(1));
    assert!(rows.sum::<usize>() <= 22, "{text}");
    for part in ["backup on ", "holds it to write, for ", "rmctl release"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn top_shows_the_queue_within_its_own_agent() {
    let site = Site::start();
    let _holder = hold(&site.agents[0], "backup", "x");
    let _waiters = site.queue(&site.agents[..1], "x", 5);

    let is_listed = |top: &Value| top["waits"].as_array().is_some_and(|all| all.len() == 5);
    let top = until_top(&site.agents[0], is_listed);
    let holder = top["contended"][0]["holder"].as_str();
    assert!(
        holder.is_some_and(|it| it.starts_with("backup on ")),
        "{top}"
    );
}

#[test]
fn long_queue_hides_no_other_contended_lock() {
    let site = Site::start();
    let agent = &site.agents[0];
    let _holders = ["x/42", "x/4"].map(|name| hold(agent, "backup", name));
    let _crowd = site.queue(&site.agents[..1], "x/42", 260);
    let fills_an_answer = |top: &Value| top["contended"][0]["waiting"].as_u64() > Some(256);
    until_top(agent, fills_an_answer);

    let _late = site.queue(&site.agents[..1], "x/4", 1);
    until_top(agent, |top| top["contended"][1]["name"] == "x/4");
}

#[test]
fn cycle_within_an_agent_is_found_through_that_agent() {
    let site = Site::start();
    let agent = &site.agents[0];
    let _holders = [hold(agent, "import", "a"), hold(agent, "export", "b")];
    let wait = |label, name| Running::start(agent.rmctl(&["hold", "--label", label, name]));
    let _waiters = [wait("import", "b"), wait("export", "a")];

    let why = || stdout(&agent.run(&["why", "a"]));
    wait_until("why names the cycle", || {
        why().contains("unconfirmed cycle: import on ")
    });
    let elsewhere = stdout(&site.server.run(&["why", "a"]));
    assert!(
        elsewhere.contains("'rmctl why' through host-a"),
        "{elsewhere}"
    );
}

#[test]
fn free_path_is_reported_among_more_holders_than_a_server_queries() {
    let site = Site::start();
    let hold_path = |number| {
        let client = site.client(&site.server.address, &format!("job/{number}"));
        let guard = client.path_lock(format!("tenant-{number}")).write();
        (site.runtime.block_on(guard).expect("free"), client)
    };
    let _holders = Vec::from_iter((0..300).map(hold_path));

    let wait = |path| code(&site.server.run(&["wait", "-w30", "--type=path", path]));
    assert_eq!(wait("other"), Some(0));
}
