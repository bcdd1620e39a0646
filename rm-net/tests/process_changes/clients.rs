//! Tests of clients, locks and guards that a forked child inherits.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rm_core::error::LostReason;
use rm_core::inspect::Query;
use rm_core::runtime::Scope;
use rm_net::{Client, InspectError, Node, Operator};
use rm_rwlock::guarded::Guarded;
use rm_rwlock::{AcquireError, RwLock};
use rm_test_support::wait::wait_at_most;
use tokio::runtime::{Builder, Runtime};

use crate::harness::{
    IdleChild, TIMEOUT, TestServer, in_child, isolated, pending, until_threads_sleep, wait,
};

fn runtime() -> Runtime {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime")
}

/// Checks that the server has processed everything that was written to the client's socket, and
/// that it still answers on that socket.
#[track_caller]
fn assert_session_lives(client: &Client) {
    wait(client.inspect(Query::Status)).expect("the server answers");
}

#[track_caller]
fn assert_busy<T>(outcome: Result<T, AcquireError>) {
    let error = outcome.err();
    assert!(
        matches!(error, Some(AcquireError::Busy { .. })),
        "{error:?}"
    );
}

#[track_caller]
fn assert_inherited<T>(outcome: Result<T, AcquireError>) {
    assert_eq!(outcome.err(), Some(AcquireError::Inherited));
}

#[test]
fn a_child_that_drops_inherited_guards_releases_nothing() {
    isolated(|| {
        let server = TestServer::start();
        let (client, other) = (server.client(), server.client());
        let lock = client.rw_lock("lock");
        drop(wait(lock.write()));
        let transaction = client.lock_transaction();
        let guards = (
            wait(lock.write_owned()).expect("cached"),
            wait(
                client
                    .rw_lock("member")
                    .write_owned()
                    .transaction(&transaction),
            )
            .expect("free"),
            wait(client.semaphore("slots", 1).acquire_owned(1)).expect("free"),
            wait(client.byte_range("file").write_owned(..)).expect("free"),
        );
        // Add a waiter, so that releasing the guard would return the credit to the server.
        let waiter = pending(other.rw_lock("lock").write_owned());
        wait(guards.0.wanted()).expect("a waiter");

        let (guards, client, ..) = in_child((guards, client, lock, transaction), drop);

        assert_session_lives(&client);
        drop(waiter);
        assert!(guards.0.is_valid());
        assert_busy(wait(other.rw_lock("lock").try_write()));
        assert_busy(wait(other.rw_lock("member").try_write()));
        assert_busy(wait(other.semaphore("slots", 1).try_acquire(1)));
        assert_busy(wait(other.byte_range("file").try_write(..)));
    });
}

#[test]
fn a_child_that_closes_an_inherited_client_leaves_the_session_open() {
    isolated(|| {
        let server = TestServer::start();
        let client = server.client();
        let guard = wait(client.rw_lock("lock").write_owned()).expect("free");

        in_child((), |()| {
            assert!(!wait(client.shut_down_gracefully(TIMEOUT)).is_complete);
            wait(client.close());
            client.domain().shut_down();
        });

        assert_session_lives(&client);
        assert!(guard.is_valid());
        assert_busy(wait(server.client().rw_lock("lock").try_write()));
    });
}

#[test]
fn inherited_guards_are_lost_in_the_child() {
    isolated(|| {
        let server = TestServer::start();
        let (client, node) = (server.client(), Node::in_process());
        for lock in [client.rw_lock("a"), node.rw_lock("a"), RwLock::default()] {
            drop(wait(lock.write()));
            // A request with a label cannot use the fast path.
            for request in [lock.write(), lock.write().label("slow path")] {
                let guard = wait(request).expect("cached");
                let guard = in_child(guard, |guard| {
                    assert!(!guard.is_valid());
                    assert_eq!(guard.valid_for(), Some(Duration::ZERO));
                    assert_eq!(wait(guard.lost()), LostReason::Inherited);
                    assert_eq!(wait(guard.wanted()).err(), Some(LostReason::Inherited));
                    assert_eq!(guard.value(), Err(LostReason::Inherited));
                    assert!(guard.set_value(b"child").is_err());
                    let reader = guard.downgrade();
                    assert!(!reader.is_valid());
                    assert_eq!(wait(reader.release()), Err(LostReason::Inherited));
                });
                assert!(guard.is_valid());
            }
        }
    });
}

#[test]
fn a_cached_lock_is_not_granted_in_the_child() {
    isolated(|| {
        let server = TestServer::start();
        let (client, node) = (server.client(), Node::in_process());
        let locks = [
            client.rw_lock("a"),
            server.node.rw_lock("b"),
            node.rw_lock("c"),
            RwLock::default(),
        ];
        for lock in locks {
            // Acquire the lock twice, because the second request enables the fast path.
            drop(wait(lock.write()));
            drop(wait(lock.write()));
            in_child((), |()| {
                assert_inherited(lock.read().blocking());
                assert_inherited(lock.write().blocking());
                assert_inherited(lock.try_upgradable_read().blocking());
                assert!(lock.try_write_cached().is_none());
            });
            assert!(lock.try_write_cached().is_some());
        }
    });
}

#[test]
fn every_request_on_an_inherited_client_fails_in_the_child() {
    isolated(|| {
        let server = TestServer::start();
        let client = server.client();
        let (ids, sequence) = (client.id_range("ids"), client.sequence("log"));
        wait(ids.next()).expect("an identifier");
        wait(sequence.next()).expect("a number");
        let (slots, file) = (client.semaphore("slots", 4), client.byte_range("file"));
        let permit = wait(slots.acquire(3)).expect("free");
        let lock = client.rw_lock("lock");
        let upgradable = wait(lock.upgradable_read()).expect("free");

        drop(in_child(
            (permit, upgradable),
            |(mut permit, upgradable)| {
                assert!(client.is_inherited() && !client.is_connected());
                assert_inherited(wait(client.rw_lock("new").write()));
                assert_inherited(wait(ids.next()));
                assert_eq!(ids.try_take_cached(1), None);
                assert_inherited(wait(sequence.next()));
                assert_inherited(wait(slots.acquire(1)));
                assert_inherited(wait(file.write(..)));
                assert_inherited(wait(upgradable.upgrade()).map_err(|error| error.why));
                assert!(!permit.split(1).expect("three units").is_valid());
                assert_eq!(permit.forget(), Err(LostReason::Inherited));
                let answer = wait(client.inspect(Query::Status));
                assert_eq!(answer.err(), Some(InspectError::Inherited));
            },
        ));
        assert!(!client.is_inherited());
    });
}

#[cfg(feature = "dlm")]
#[test]
fn inherited_six_mode_locks_and_counters_fail_in_the_child() {
    use rm_net::dlm::Mode;

    isolated(|| {
        let server = TestServer::start();
        let client = server.client();
        let (lock, counter) = (client.dlm_lock("lock"), client.counter("count"));
        let guard = wait(lock.lock(Mode::Pw)).expect("free");
        assert_eq!(wait(counter.add(1)).ok(), Some(1));

        let guard = in_child(guard, |mut guard| {
            assert_inherited(wait(guard.convert(Mode::Ex)));
            let error = wait(counter.add(1)).expect_err("inherited");
            assert!(error.to_string().contains("create a new client"), "{error}");
        });

        assert_session_lives(&client);
        assert!(guard.is_valid());
        assert_eq!(wait(counter.add(1)).ok(), Some(2));
    });
}

#[test]
fn a_pending_request_stays_with_the_parent() {
    isolated(|| {
        let server = TestServer::start();
        let (client, other) = (server.client(), server.client());
        let holder = wait(other.rw_lock("lock").write_owned()).expect("free");
        let request = pending(client.rw_lock("lock").write_owned());
        wait(holder.wanted()).expect("a waiter");

        let request = in_child(request, drop);
        let request = in_child(request, |request| assert_inherited(wait(request)));

        assert_session_lives(&client);
        assert_eq!(server.node.totals().waiting, 1);
        drop(holder);
        assert!(wait(request).expect("granted").is_valid());
    });
}

#[test]
fn a_child_and_a_grandchild_can_use_new_clients_and_locks() {
    isolated(|| {
        let server = TestServer::start();
        let take = |name: &str| {
            let timeout = Duration::from_millis(10);
            let local = RwLock::default();
            let _held = wait(local.write()).expect("free");
            let late = wait(local.write().timeout(timeout)).err();
            assert!(matches!(late, Some(AcquireError::Timeout { .. })));
            let guard = wait(server.client().rw_lock(name).write_owned()).expect("free");
            until_threads_sleep();
            guard
        };
        let parent = take("parent");
        in_child((), |()| {
            let child = take("child");
            in_child((), |()| {
                assert!(take("grandchild").is_valid());
                assert!(!child.is_valid() && !parent.is_valid());
                assert_busy(wait(server.client().rw_lock("child").try_write()));
            });
            assert!(child.is_valid());
        });
    });
}

#[test]
fn an_inherited_lock_transaction_is_refused_by_a_new_client() {
    isolated(|| {
        let server = TestServer::start();
        let transaction = server.client().lock_transaction();
        until_threads_sleep();
        in_child((), |()| {
            let lock = server.client().rw_lock("lock");
            assert_inherited(wait(lock.write().transaction(&transaction.retry())));
        });
    });
}

#[test]
fn a_child_never_waits_for_a_mutex_that_was_locked_at_the_fork() {
    isolated(|| {
        let server = TestServer::start();
        let client = server.client();
        let lock = client.rw_lock("lock");
        let data = Guarded::new(lock.clone(), 0);
        let held = (
            wait(lock.read().label("slow path")).expect("free"),
            wait(data.read()).expect("shared"),
            pending(lock.write()),
        );
        // The closure runs under the resource's mutex, which stays locked in the child.
        let resource = lock.resource().expect("a valid name");
        let held = resource.with_owner(|_| {
            in_child(held, |(guard, opened, request)| {
                assert!(!guard.is_valid() && !guard.is_wanted());
                assert!(!guard.read_recursive().is_valid());
                assert_eq!(guard.release_reason(), None);
                assert_inherited(wait(lock.read()));
                assert_eq!(client.totals().holds, 0);
                assert!(
                    !wait(
                        client
                            .domain()
                            .shut_down_gracefully(Scope::Everything, TIMEOUT)
                    )
                    .is_complete
                );
                wait(resource.leaving());
                resource.return_spare();
                resource.close();
                wait(client.close());
                drop((guard, opened, request));
            })
        });
        assert!(held.0.is_valid());
    });
}

#[test]
fn children_of_a_busy_process_drop_everything_without_hanging() {
    isolated(|| {
        let server = TestServer::start();
        let (client, other) = (server.client(), server.client());
        let data = Guarded::new(client.rw_lock("data"), 0);
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            for client in [&client, &other] {
                scope.spawn(|| {
                    while !is_done.load(Ordering::Relaxed) {
                        let transaction = client.lock_transaction();
                        let lock = client.rw_lock("contended");
                        drop(wait(lock.write().transaction(&transaction)).expect("granted"));
                        (0..50).for_each(|_| drop(wait(data.read())));
                    }
                });
            }
            let forks = scope.spawn(|| {
                for _ in 0..100 {
                    let transaction = client.lock_transaction();
                    let lock = client.rw_lock("contended");
                    let guard = wait(lock.read_owned().transaction(&transaction));
                    let opened = wait(data.read());
                    drop(in_child((guard, opened, transaction, client.clone()), drop));
                }
            });
            let outcome = forks.join();
            is_done.store(true, Ordering::Relaxed);
            outcome.expect("every child exits");
        });
        assert_session_lives(&client);
    });
}

#[test]
fn a_child_that_drops_the_runtime_of_a_threadless_client_leaves_the_session_open() {
    isolated(|| {
        let server = TestServer::start();
        let runtime = runtime();
        let builder = Client::builder().endpoint(server.endpoint());
        let client = runtime.block_on(builder.without_thread().connect());
        let client = client.expect("the client connects");
        let lock = client.rw_lock("lock");
        let guard = runtime.block_on(lock.write_owned()).expect("free");

        let runtime = in_child(runtime, drop);

        let answer = runtime.block_on(client.inspect(Query::Status));
        answer.expect("the socket is still registered");
        assert!(guard.is_valid());
        assert_busy(wait(server.client().rw_lock("lock").try_write()));
    });
}

#[test]
fn an_inherited_operator_fails_in_the_child_and_works_in_the_parent() {
    isolated(|| {
        let server = TestServer::start();
        let runtime = runtime();
        let operator = runtime.block_on(Operator::connect(&server.endpoint(), TIMEOUT));
        let operator = operator.expect("the operator connects");

        let operator = in_child(operator, drop);
        let mut operator = in_child(operator, |mut operator| {
            let answer = wait(operator.ask(Query::Status));
            assert_eq!(answer.err(), Some(InspectError::Inherited));
            wait(operator.close());
        });

        let answer = runtime.block_on(operator.ask(Query::Status));
        answer.expect("the session is still open");
    });
}

#[test]
fn a_dropped_client_frees_its_locks_while_a_child_keeps_its_socket_open() {
    isolated(|| {
        let server = TestServer::start();
        let guard = wait(server.client().rw_lock("lock").write_owned()).expect("free");
        let _child = IdleChild::start();
        drop(guard);
        wait_at_most(TIMEOUT, "the credit is returned", || {
            server.node.totals().loans == 0
        });
    });
}
