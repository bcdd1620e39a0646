//! Tests that errors and warnings report their real cause, as the manual promises.

use std::time::Duration;

use rm_core::inspect::{Answer, MembersView, Query, StatusView};
use rm_core::message::{Message, Refusal};
use rm_core::resource::ResourceType as _;
use rm_core::session::packet::{Body, Item};
use rm_test_support::cli::rmctl;
use rm_test_support::net::{Raw, welcome};
use rm_test_support::process::{code, finish, stderr};
use rm_test_support::wait::wait_until;
use rm_types::SemaphoreType;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

const LEASE: Duration = Duration::from_secs(600);

/// The behavior of a scripted server.
#[derive(Clone, Copy)]
enum ServerScript {
    /// Refuses every request without giving a reason, and includes the named counter in its status.
    Refuse(&'static str),
    /// Answers queries, but never confirms a lease.
    WithholdLease,
    /// Is too old to list its types, and lets the caller inspect only semaphores.
    ShowSemaphores,
}

fn refusal(item: Item) -> Option<Item> {
    let Message::Want(want) = &item.message else {
        return None;
    };
    let message = Message::Deny {
        order: want.order,
        version: want.version,
        why: Refusal::Refused,
        blockers: Vec::new().into(),
    };
    Some(Item {
        message,
        capital: None,
        ..item
    })
}

async fn serve(mut raw: Raw, script: ServerScript) {
    let mut next = 1;
    while let Some(body) = raw.hear().await {
        let reply = match (body, script) {
            (Body::Hello(_), _) => welcome(LEASE),
            (Body::Renew { sent, .. }, ServerScript::Refuse(_)) => {
                let length = LEASE;
                Body::RenewAck { sent, length }
            }
            (Body::Data { first, items, .. }, _) if !items.is_empty() => {
                let ack = first + items.len() as u64 - 1;
                let items: Vec<_> = items.into_iter().filter_map(refusal).collect();
                let first = next;
                next += items.len() as u64;
                Body::Data { ack, first, items }
            }
            (Body::Inspect { id, query }, _) => {
                let answer = match (query, script) {
                    (Query::Status, ServerScript::Refuse(counter)) => Answer::Status(StatusView {
                        name: "n1".into(),
                        counters: vec![(counter.into(), 0)],
                        ..StatusView::default()
                    }),
                    (Query::List { .. }, ServerScript::ShowSemaphores) => Answer::List {
                        resources: Vec::new(),
                        more: false,
                    },
                    (Query::Show { type_id, .. }, ServerScript::ShowSemaphores) => match type_id {
                        SemaphoreType::ID => Answer::Show(None),
                        _ => Answer::NotAllowed { text: "no".into() },
                    },
                    _ => Answer::Members(Box::<MembersView>::default()),
                };
                Body::Inspected { id, answer }
            }
            (Body::FindRoots { id }, _) => {
                let answer = Answer::Members(Box::default());
                Body::Inspected { id, answer }
            }
            (Body::ListTypes { id }, ServerScript::ShowSemaphores) => {
                let answer = Answer::Unknown;
                Body::Inspected { id, answer }
            }
            (Body::Bye { .. }, _) => return,
            _ => continue,
        };
        raw.say(reply).await;
    }
}

/// Runs `rmctl` against a scripted server, and returns its exit code and error output.
fn run_against(script: ServerScript, args: &[&str]) -> (Option<i32>, String) {
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
    let listener = listener.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(Raw::over(stream), script));
        }
    });
    let mut command = rmctl(args);
    command.env("RM_ENDPOINTS", address);
    let output = finish(command);
    (code(&output), stderr(&output))
}

#[test]
fn a_server_that_is_too_old_for_a_command_is_not_reported_as_overloaded() {
    for args in [
        &["counter", "c", "--add", "1"][..],
        &["lock", "--mode", "pw", "m", "--", "true"],
        &["lock", "-w", "600", "--mode", "pw", "m", "--", "true"],
    ] {
        let (exit, text) = run_against(ServerScript::Refuse("holds"), args);
        assert_eq!(exit, Some(76), "{text}");
        assert!(text.contains("upgrade rmd on n1"), "{text}");
    }
}

#[test]
fn a_server_that_ignores_the_requested_lease_is_reported_as_too_old() {
    let args = ["lock", "--lease", "2s", "x", "--", "true"];
    let (_, text) = run_against(ServerScript::Refuse("grants"), &args);
    assert!(text.contains("too old for --lease"), "{text}");
}

#[test]
fn an_old_server_that_hides_only_some_types_is_not_reported_as_refusing() {
    let (exit, text) = run_against(ServerScript::ShowSemaphores, &["show", "pool"]);
    assert_eq!(exit, Some(0), "{text}");
}

#[test]
fn a_refusal_by_a_current_server_invites_a_retry() {
    let (exit, text) = run_against(
        ServerScript::Refuse("grants"),
        &["counter", "c", "--add", "1"],
    );
    assert_eq!(exit, Some(75), "{text}");
}

#[test]
fn a_server_that_opens_no_session_is_not_reported_as_absent() {
    let (exit, text) = run_against(
        ServerScript::WithholdLease,
        &["lock", "-n", "x", "--", "true"],
    );
    assert_eq!(exit, Some(75), "{text}");
    assert!(text.contains("the server is running"), "{text}");
}

#[cfg(feature = "etcd")]
mod timed {
    use super::*;

    #[test]
    fn the_warning_about_an_unreachable_etcd_ends_when_etcd_is_back() {
        use rm_test_support::cli::{Daemon, objects};

        let Some(mut etcd) = rm_net::testing::Etcd::start() else {
            return;
        };
        // An etcd that is killed before its first election may never serve again.
        drop(etcd.ctl(&["--command-timeout=60s", "get", "ready"]));
        etcd.kill();
        let server = Daemon::start_with(&["--coordinator", &format!("etcd={}", etcd.endpoint())]);
        wait_until("the server has tried to reach etcd", || {
            stderr(&server.run(&["members"])).contains("cannot be reached")
        });

        etcd.start_again();
        let start = std::time::Instant::now();
        wait_until("the server has joined and does not warn", || {
            let answers = objects(&server.run(&["--json", "members"]));
            let warnings = answers.first().map(|it| &it["coordinator"]["warnings"]);
            warnings
                .is_some_and(|it| it.is_array() && !it.to_string().contains("cannot be reached"))
        });
        assert!(start.elapsed() < Duration::from_secs(30));
    }
}
