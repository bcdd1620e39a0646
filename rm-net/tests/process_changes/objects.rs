//! Tests of object transactions and operations that a forked child inherits.

use std::time::Duration;

use rm_net::NodeBuilder;
use rm_net::objects::CommitError;
use rm_net::objects::operation::{BeginError, OperationError};

use crate::harness::{TestServer, in_child, isolated, pending, wait};

#[test]
fn object_requests_on_an_inherited_client_fail_in_the_child() {
    isolated(|| {
        let server = TestServer::with(NodeBuilder::objects);
        let client = server.client();
        let object = client.object("n1:key").expect("a valid name");
        let put = |value| client.transaction().put(&object, value);
        let committed = put("parent").blocking().expect("committed");

        in_child((), |()| {
            let inherited = Some(CommitError::Inherited);
            assert_eq!(put("child").blocking().err(), inherited);
            assert_eq!(client.snapshot([&object]).blocking().err(), inherited);
            assert_eq!(wait(client.outcome(committed.id)).err(), inherited);
        });

        let seen = client.snapshot([&object]).blocking().expect("read");
        assert_eq!(seen[0].version, committed.version);
    });
}

#[test]
fn a_transaction_in_flight_commits_in_the_parent_and_is_unknown_in_the_child() {
    isolated(|| {
        let server = TestServer::with(NodeBuilder::objects);
        let client = server.client();
        let object = client.object("n1:key").expect("a valid name");
        let commit = pending(client.transaction().put(&object, "value"));

        let commit = in_child(commit, drop);
        let commit = in_child(commit, |commit| {
            assert!(matches!(wait(commit), Err(CommitError::Unknown { .. })));
        });

        wait(commit).expect("committed");
    });
}

#[test]
fn an_inherited_operation_is_over_in_the_child_only() {
    isolated(|| {
        let server = TestServer::with(NodeBuilder::objects);
        let request = server.client().operation("resize").exclusive("volume");
        let operation = wait(request.journal("n1")).expect("the operation begins");

        let operation = in_child(operation, |operation| {
            assert!(!operation.is_valid());
            assert_eq!(operation.valid_for(), Some(Duration::ZERO));
            wait(operation.over());
            assert_eq!(wait(operation.finish()), Err(OperationError::Over));
        });

        wait(operation.phase("next")).expect("the operation continues");
        let second = wait(server.client().operation("delete").exclusive("volume"));
        assert!(matches!(second, Err(BeginError::Busy { .. })));
    });
}
