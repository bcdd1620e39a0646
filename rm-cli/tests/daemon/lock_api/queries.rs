//! Tests of the queries about locks that only the HTTP callers of one agent use.

use rm_test_support::cli::{objects, rmctl};
use rm_test_support::process::{Running, code, finish, stderr};
use rm_test_support::wait::wait_until;
use serde_json::{Value, json};

use super::fixture::{Api, new_hold};
use super::start;

/// Waits until the command `args` at the agent prints an object that satisfies `is_expected`.
fn until_object(api: &Api, args: &[&str], is_expected: impl Fn(&Value) -> bool) {
    let args = [&["--json", "--endpoints", &api.agent.address], args].concat();
    wait_until("the query has the expected output", || {
        let object = objects(&finish(rmctl(&args))).pop();
        object.clone().filter(&is_expected).ok_or(object)
    });
}

/// Makes more callers read paths below `data` than one answer can list.
fn read_many_paths(api: &Api) {
    for number in 0..300 {
        api.hold(&json!({"name": format!("data/{number}"), "type": "path", "mode": "read"}));
    }
}

#[test]
fn top_shows_a_queue_of_callers() {
    let (_server, api, _dir) = start(&[]);
    api.hold(&json!({"name": "a"}));
    for _ in 0..3 {
        api.put(&new_hold(), &json!({"name": "a"}));
    }

    let has_queue = |top: &Value| top["contended"][0]["waiting"] == 3;
    until_object(&api, &["top", "--interval=50ms"], has_queue);
}

#[test]
fn why_finds_a_cycle_between_callers() {
    let (_server, api, _dir) = start(&[]);
    api.hold(&json!({"name": "a", "label": "import"}));
    api.hold(&json!({"name": "b", "label": "export"}));
    api.put(&new_hold(), &json!({"name": "b", "label": "import"}));
    api.put(&new_hold(), &json!({"name": "a", "label": "export"}));

    until_object(&api, &["why", "a"], |why| {
        why["paths"][0]["perhaps"] == true
    });
}

#[test]
fn crowd_of_readers_hides_no_waiting_writer() {
    let (_server, api, _dir) = start(&[]);
    for _ in 0..300 {
        api.hold(&json!({"name": "a", "mode": "read"}));
    }
    api.put(&new_hold(), &json!({"name": "a", "label": "resize"}));

    until_object(&api, &["why", "a"], |why| {
        why["waits"][0]["label"] == "resize"
    });
}

#[test]
fn crowd_below_a_path_hides_no_reader_of_that_path() {
    let (server, api, _dir) = start(&[]);
    read_many_paths(&api);
    api.hold(&json!({"name": "data", "type": "path", "mode": "read"}));

    wait_until("wait names the reader", || {
        let output = server.run(&["wait", "-w0", "data/x"]);
        assert_ne!(code(&output), Some(0), "{output:?}");
        stderr(&output).contains("holds it to read")
    });
}

#[test]
fn crowd_below_a_cached_path_does_not_make_its_other_children_held() {
    let (server, api, _dir) = start(&[]);
    read_many_paths(&api);

    // The agent keeps a lock that has been used twice.
    for _ in 0..2 {
        let (hold, _) = api.hold(&json!({"name": "data", "type": "path", "mode": "read"}));
        assert_eq!(api.delete(&hold), 204);
    }

    let watch = Running::start(server.rmctl(&["--json", "watch", "data/x"]));
    let line: Value = serde_json::from_str(&watch.lines.next().unwrap()).unwrap();
    assert_ne!(line["state"], "held");
}

#[test]
fn crowd_below_a_path_leaves_its_other_children_free() {
    let (server, api, _dir) = start(&[]);
    read_many_paths(&api);

    let output = server.run(&["wait", "-w60", "--type=path", "data/x"]);
    assert_eq!(code(&output), Some(0), "{output:?}");
}

mod timed {
    use super::*;

    /// All holds must begin within the lease of the first.
    #[test]
    fn tree_has_a_doubt_if_a_crowd_does_not_fit_in_an_answer() {
        let (server, api, _dir) = start(&[]);
        let doubts = || objects(&server.run(&["--json", "tree"]))[0]["doubts"].clone();
        api.hold(&json!({"name": "a", "mode": "read"}));
        assert_eq!(doubts(), json!([]));

        for number in 0..300 {
            api.hold(&json!({"name": "a", "mode": "read", "label": number.to_string()}));
        }
        let doubt = "not all nodes that use or cache 'a' could be listed";
        assert_eq!(doubts(), json!([doubt]));
    }
}
