//! An agent with a lock API, whose every response is checked against the OpenAPI file.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use rm_test_support::cli::agent::wrapped_agent;
use rm_test_support::cli::{Daemon, http};
use rm_test_support::process::Listening;
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) const JSON: &str = "Content-Type: application/json\r\n";

pub(super) static OPENAPI: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../../clients/openapi.json")).expect("JSON")
});

pub(super) struct Api {
    pub(super) agent: Listening,
    pub(super) address: String,
    /// The address of `--http`.
    pub(super) page: Option<String>,
}

impl Api {
    pub(super) fn start(server: &Daemon, dir: &TempDir, flags: &[&str]) -> Self {
        Self::wrapped(&[], server, dir, flags)
    }

    pub(super) fn wrapped(
        wrapper: &[&str],
        server: &Daemon,
        dir: &TempDir,
        flags: &[&str],
    ) -> Self {
        Self::at(wrapper, &server.address, dir, flags)
    }

    pub(super) fn at(wrapper: &[&str], creditor: &str, dir: &TempDir, flags: &[&str]) -> Self {
        let mut command = wrapped_agent(wrapper, dir);
        command.args(["--creditor", creditor]).args(flags);
        if !flags.contains(&"--lock-api") {
            command.args(["--lock-api", "127.0.0.1:0"]);
        }
        let agent = Listening::start(&mut command).expect("the agent starts");
        let next_address = || {
            let event: Value = serde_json::from_str(&agent.lines.next().expect("a line")).unwrap();
            event["address"].as_str().expect("an address").to_owned()
        };
        let page = flags.contains(&"--http").then(next_address);
        let address = next_address();
        Self {
            agent,
            address,
            page,
        }
    }

    /// Stops the agent as a service manager does before a restart.
    pub(super) fn terminate(&mut self) {
        self.agent.child.signal(rustix::process::Signal::TERM);
        assert!(self.agent.child.wait().expect("a child").success());
    }

    /// Sends a request, and returns its status and its body.
    pub(super) fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> (u16, Value) {
        let answer = http::request(&self.address, method, path, headers, body);
        let body = serde_json::from_str(&answer.body).unwrap_or_default();
        let template = match path.split(['/', '?']).collect::<Vec<_>>()[..] {
            ["", "v1", "holds", _] => "/v1/holds/{id}",
            ["", "v1", "holds", _, "renew"] => "/v1/holds/{id}/renew",
            ["", "v1", "writer", ..] => "/v1/writer",
            _ => "",
        };
        match OPENAPI["paths"][template].get(method.to_lowercase()) {
            Some(operation) => {
                let response = resolve(&operation["responses"][answer.status.to_string()]);
                assert!(
                    response.is_object(),
                    "{method} {path}: undocumented {answer:?}"
                );
                let schema = &response["content"]["application/json"]["schema"];
                assert!(conforms(&body, schema), "{method} {path}: {answer:?}");
            }
            None => assert!([404, 405].contains(&answer.status), "{answer:?}"),
        }
        (answer.status, body)
    }

    pub(super) fn put(&self, hold: &str, body: &Value) -> (u16, Value) {
        self.send("PUT", hold, JSON, &body.to_string())
    }

    pub(super) fn renew(&self, hold: &str, known: &str) -> (u16, Value) {
        let body = json!({ "known": known }).to_string();
        self.send("POST", &format!("{hold}/renew"), JSON, &body)
    }

    pub(super) fn delete(&self, hold: &str) -> u16 {
        self.send("DELETE", hold, "", "").0
    }

    /// Makes a request, and returns its path and its first answer other than `waiting`.
    pub(super) fn decide(&self, body: &Value) -> (String, (u16, Value)) {
        let hold = new_hold();
        let answer = self.await_decision(&hold, self.put(&hold, body));
        (hold, answer)
    }

    pub(super) fn await_decision(&self, hold: &str, mut answer: (u16, Value)) -> (u16, Value) {
        while answer.1["state"] == "waiting" {
            answer = self.renew(hold, "waiting");
        }
        answer
    }

    /// Acquires a lock, and returns its path and the answer.
    pub(super) fn hold(&self, body: &Value) -> (String, Value) {
        let (hold, (status, answer)) = self.decide(body);
        assert_eq!(status, 200, "{answer}");
        (hold, answer)
    }
}

pub(super) fn new_hold() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("/v1/holds/{:032x}", NEXT.fetch_add(1, Ordering::Relaxed))
}

pub(super) fn resolve(value: &Value) -> &Value {
    let target = value["$ref"]
        .as_str()
        .map(|path| OPENAPI.pointer(&path[1..]));
    target.map_or(value, |target| target.expect("the reference is valid"))
}

fn conforms(value: &Value, schema: &Value) -> bool {
    let schema = resolve(schema);
    let listed = |key: &str| schema[key].as_array().cloned().unwrap_or_default();
    match (value, schema["type"].as_str()) {
        (Value::Null, kind) => kind.is_none() || schema["nullable"] == true,
        (Value::Bool(_), Some("boolean")) => true,
        (Value::Number(number), Some("integer")) => number.is_u64(),
        (Value::String(_), Some("string")) => {
            listed("enum").is_empty() || listed("enum").contains(value)
        }
        (Value::Array(all), Some("array")) => all.iter().all(|it| conforms(it, &schema["items"])),
        (Value::Object(fields), Some("object")) => {
            let is_present = |name: &Value| fields.contains_key(name.as_str().unwrap());
            let is_valid = |(name, it)| {
                schema["properties"]
                    .get(name)
                    .is_some_and(|of| conforms(it, of))
            };
            listed("required").iter().all(is_present) && fields.iter().all(is_valid)
        }
        _ => false,
    }
}
