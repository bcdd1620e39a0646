//! A deployment in which an owner uses names that the rules hide from a tenant.
//!
//! The owner connects through a Unix socket. The tenant uses TCP, and is therefore `anonymous`.

use std::fs;
use std::process::Output;

use rm_net::Client;
use rm_test_support::cli::{Daemon, http, rmctl};
use rm_test_support::net::connect;
use rm_test_support::process::{Listening, Running, finish};
use serde_json::Value;
use tempfile::TempDir;

/// The tenant may do everything, except with the names below `pay/` in three directories.
const RULES: &str = "
[[allow]]
who = ['*']
what = ['write', 'inspect', 'operate']

[[deny]]
who = ['anonymous']
what = ['read', 'inspect', 'operate']
names = ['vault/pay/', 'shelf/pay/', 'desk/pay/']
";

const TYPES: &str = "
[[lock-type]]
name = 'door'
id = 5001
modes = [{ name = 'Open', access = 'write', conflicts = ['Open'] }]
";

/// The position of the tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The tenant connects to the server.
    Direct,
    /// The tenant connects to an agent without rules, which the server restricts.
    RestrictedAgent,
    /// The tenant connects to an agent with rules, which has full access at the server.
    RestrictingAgent,
}

pub(super) struct Site {
    /// The tenant's endpoint.
    pub(super) endpoint: String,
    /// The address of `--http` on the tenant's node.
    pub(super) page: String,
    /// The address of `--lock-api`, if the tenant's node is an agent.
    pub(super) lock_api: Option<String>,
    owner_endpoint: String,
    _agent: Option<Listening>,
    _server: Daemon,
    _dir: TempDir,
}

impl Site {
    pub(super) fn start(route: Route) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name| dir.path().join(name).display().to_string();
        let (rules, types) = (path("rules.toml"), path("types.toml"));
        fs::write(&rules, RULES).expect("written");
        fs::write(&types, TYPES).expect("written");

        let socket = format!("unix:{}", path("socket"));
        let flags = ["--listen", &socket, "--lock-types", &types];
        let (server, mut page) = http::daemon(&[&flags[..], &["--rules", &rules]].concat());
        let (mut endpoint, mut lock_api) = (server.address.clone(), None);
        let tcp = endpoint
            .split(',')
            .find(|address| !address.starts_with("unix:"));
        endpoint = tcp.expect("a TCP address").to_owned();

        let upstream = match route {
            Route::Direct => None,
            Route::RestrictedAgent => Some(vec!["--creditor", &endpoint]),
            Route::RestrictingAgent => Some(vec!["--creditor", &socket, "--rules", &rules]),
        };
        let agent = upstream.map(|upstream| start_agent(&dir, &types, &upstream));
        if let Some(agent) = &agent {
            endpoint.clone_from(&agent.address);
            page = next_address(agent);
            lock_api = Some(next_address(agent));
        }

        Self {
            endpoint,
            page,
            lock_api,
            owner_endpoint: socket,
            _agent: agent,
            _server: server,
            _dir: dir,
        }
    }

    /// Moves the server's socket. `rmctl` goes on from an agent to the agent's creditor, where the
    /// tenant would otherwise have the owner's identity.
    pub(super) async fn hide_socket(&mut self) {
        let client = self.tenant().await;
        drop(client.rw_lock("ready").write().await.expect("connected"));
        client.close().await;

        let path = self.owner_endpoint.trim_start_matches("unix:").to_owned();
        fs::rename(&path, format!("{path}.owner")).expect("renamed");
        self.owner_endpoint.push_str(".owner");
    }

    pub(super) async fn tenant(&self) -> Client {
        connect(&self.endpoint, "tenant").await
    }

    pub(super) async fn owner(&self) -> Client {
        connect(&self.owner_endpoint, "owner").await
    }

    pub(super) fn run_as_tenant(&self, args: &str) -> Output {
        finish(command(&self.endpoint, args))
    }

    pub(super) fn start_as_tenant(&self, args: &str) -> Running {
        Running::start(command(&self.endpoint, args))
    }

    pub(super) fn run_as_owner(&self, args: &str) -> Output {
        finish(command(&self.owner_endpoint, args))
    }

    pub(super) fn start_as_owner(&self, args: &str) -> Running {
        Running::start(command(&self.owner_endpoint, args))
    }
}

fn command(endpoint: &str, args: &str) -> std::process::Command {
    let mut command = rmctl(&Vec::from_iter(args.split(' ')));
    command.env("RM_ENDPOINTS", endpoint);
    command
}

fn start_agent(dir: &TempDir, types: &str, upstream: &[&str]) -> Listening {
    let mut command = rm_test_support::cli::agent::agent(dir);
    command.env("RM_LEASE", rm_test_support::cli::LONG_LEASE);
    command.args(["--name", "agent"]);
    command.args(upstream).args(["--lock-types", types]);
    for flag in ["--listen", "--http", "--lock-api"] {
        command.args([flag, "127.0.0.1:0"]);
    }
    Listening::start(&mut command).expect("the agent starts")
}

fn next_address(agent: &Listening) -> String {
    let line = agent.lines.next().expect("a line");
    let event: Value = serde_json::from_str(&line).expect("an object");
    event["address"].as_str().expect("an address").to_owned()
}
