//! Tests that every request to an object server is checked against the current access rules.

use rm_core::access::Action::{Inspect, Member, Read, Write};
use rm_net::objects::{CommitError, TransactionOutcome};
use rm_test_support::net::{RW, connect};

use super::*;

/// Starts a server at which anonymous callers may write the objects below `own/`.
async fn with_a_writer() -> ObjectServer {
    let write = on_objects(anonymous([Write]), "n1:own/");
    ObjectServer::start(rules(vec![write], vec![])).await
}

/// Starts a server at which anonymous callers may inspect everything except secrets.
async fn with_an_inspector() -> ObjectServer {
    let allow = vec![anonymous([Inspect]), on_objects(anonymous([Read]), "n1:z/")];
    let deny = ["n1:secret/", "n1:op/secret", "n1:z/secret"];
    let deny = deny.map(|prefix| on_objects(anonymous([Read, Inspect]), prefix));
    ObjectServer::start(rules(allow, deny.into())).await
}

async fn found(server: &ObjectServer, part: pb::Part) -> Vec<Bytes> {
    let put = server.local().await.ask(run(fresh_id(1), part)).await;
    assert!(matches!(put, Answer::Committed(_)), "{put:?}");
    let find = Question::Find(pb::Find::default());
    let Answer::Values(found) = server.anonymous().await.ask(find).await else {
        panic!("an inspector may list");
    };
    found.values.into_iter().map(|seen| seen.key).collect()
}

#[tokio::test]
async fn a_listing_has_only_journal_entries_and_objects_that_the_caller_may_read() {
    let server = with_an_inspector().await;
    let socket = format!("unix:{}", server.dir.path().join("socket").display());
    let client = connect(&socket, "client").await;
    let operation = client.operation("work").exclusive("a").exclusive("secret");
    let _operation = operation.journal("n1").await.expect("begun");
    let keys = ["op/plain", "plain", "secret/a", "z/a", "z/secret"];
    let mut found = found(&server, puts(keys)).await;
    found.retain(|key| !key.starts_with(b"op/a\0"));
    assert_eq!(found, ["op/a", "z/a"]);
}

#[tokio::test]
async fn a_denied_lock_has_a_hidden_and_protected_journal_entry() {
    let deny = anonymous([Read, Inspect])
        .names(["secret"])
        .expect("a rule");
    let server = ObjectServer::start(rules(vec![anonymous([Write, Inspect])], vec![deny])).await;
    let socket = format!("unix:{}", server.dir.path().join("socket").display());
    let client = connect(&socket, "client").await;
    let operation = client.operation("work").exclusive("secret");
    let _operation = operation.journal("n1").await.expect("begun");

    assert_eq!(found(&server, puts(["plain"])).await, ["plain"]);
    let overwrite = run(fresh_id(1), puts(["op/secret"]));
    let answer = server.anonymous().await.ask(overwrite).await;
    assert_eq!(code(&answer), Some(Code::NotAllowed));
}

#[tokio::test]
async fn a_page_of_hidden_objects_does_not_end_a_listing() {
    let server = with_an_inspector().await;
    let hidden = (0..1_010).map(|number| format!("secret/{number}"));
    let part = puts(hidden.chain(["z/a".into()]));
    assert_eq!(found(&server, part).await, ["z/a"]);
}

#[tokio::test]
async fn pending_transactions_do_not_reveal_hidden_keys() {
    let server = with_an_inspector().await;
    server.block("secret/a").await;
    let entry = &server.anonymous().await.pending().await.entries[0];
    assert!(entry.keys.is_empty() && entry.label.is_empty(), "{entry:?}");
    let entry = &server.local().await.pending().await.entries[0];
    assert_eq!(entry.keys, ["secret/a"]);
}

#[tokio::test]
async fn a_caller_cannot_end_the_transaction_of_another_identity() {
    let server = with_a_writer().await;
    server.block("a").await;
    let (mut owner, mut other) = (server.local().await, server.anonymous().await);
    let id = fresh_id(1);
    owner.send([run(id, puts(["a"]))]).await;
    owner.pending().await;
    let unsent = fresh_id(1);
    let queries = [
        Question::Withdraw(id),
        run(id, puts(["own/a"])),
        Question::Withdraw(unsent),
        Question::Outcome(unsent),
    ];
    for query in queries {
        assert_eq!(code(&other.ask(query).await), Some(Code::NotAllowed));
    }
    server.unblock().await;
    assert!(matches!(owner.response().await.1, Answer::Committed(_)));
    let later = owner.ask(run(unsent, puts(["a"]))).await;
    assert!(matches!(later, Answer::Committed(_)), "{later:?}");
}

#[tokio::test]
async fn an_owner_and_an_operator_can_withdraw_a_transaction() {
    let server = with_a_writer().await;
    server.block("own/a").await;
    for mut withdrawer in [server.anonymous().await, server.local().await] {
        let (mut owner, id) = (server.anonymous().await, fresh_id(1));
        owner.send([run(id, puts(["own/a"]))]).await;
        let outcome = owner.ask(Question::Outcome(id)).await;
        assert_eq!(code(&outcome), Some(Code::Running));
        assert_eq!(code(&withdrawer.ask(Question::Withdraw(id)).await), None);
        assert_eq!(code(&owner.response().await.1), Some(Code::Withdrawn));
    }
}

#[tokio::test]
async fn a_restarted_client_learns_the_outcome_of_its_transaction_without_inspect() {
    let server = with_a_writer().await;
    let client = server.client().await;
    let object = client.object("n1:own/a").expect("a name");
    let committed = client.transaction().put(&object, b"1").await;
    let committed = committed.expect("committed");
    client.close().await;
    let outcome = server.client().await.outcome(committed.id).await;
    assert_eq!(
        outcome,
        Ok(TransactionOutcome::Committed(committed.version))
    );
}

#[tokio::test]
async fn a_caller_without_a_right_to_objects_cannot_leave_refusals() {
    let locks = anonymous([Write]).types([RW]).expect("a rule");
    let server = ObjectServer::start(rules(vec![locks], vec![])).await;
    let (mut caller, id) = (server.anonymous().await, fresh_id(1));
    let empty = run(id, pb::Part::default());
    for query in [Question::Withdraw(id), Question::Outcome(id), empty] {
        assert_eq!(code(&caller.ask(query).await), Some(Code::NotAllowed));
    }
}

#[tokio::test]
async fn an_id_from_the_far_future_is_refused() {
    let server = ObjectServer::start(Rules::open()).await;
    let mut caller = server.local().await;
    for stamp in [1 << 62, u64::MAX] {
        let id = pb::Id { stamp, client: 1 };
        for query in [Question::Withdraw(id), Question::Outcome(id)] {
            assert_eq!(code(&caller.ask(query).await), Some(Code::Invalid));
        }
    }
}

#[tokio::test]
async fn new_rules_refuse_a_waiting_transaction_that_they_forbid() {
    let server = with_a_writer().await;
    server.block("own/a").await;
    let (mut caller, id) = (server.anonymous().await, fresh_id(1));
    caller.send([run(id, puts(["own/a"]))]).await;
    caller.ask(Question::Outcome(id)).await;
    server
        .node
        .set_rules(rules(vec![anonymous([Read])], vec![]));
    server.unblock().await;
    assert_eq!(code(&caller.response().await.1), Some(Code::NotAllowed));
}

#[tokio::test]
async fn new_rules_withhold_the_values_of_a_waiting_read() {
    let server = with_a_writer().await;
    server.block("own/a").await;
    let mut caller = server.anonymous().await;
    caller.send([read("own/a", 1)]).await;
    caller.ask(read("own/b", 1)).await;
    let inspect = vec![anonymous([Inspect])];
    server.node.set_rules(rules(inspect, vec![]));
    server.unblock().await;
    assert_eq!(code(&caller.response().await.1), Some(Code::NotAllowed));
}

#[tokio::test]
async fn an_object_connection_ends_when_no_rule_names_its_identity() {
    let server = with_a_writer().await;
    let mut caller = server.anonymous().await;
    server.node.set_rules(rules(vec![], vec![]));
    assert_eq!(caller.hear().await, None);
}

#[tokio::test]
async fn a_server_that_loses_the_member_right_is_disconnected() {
    let server = ObjectServer::start(rules(vec![anonymous([Member, Inspect])], vec![])).await;
    let mut peer = server.anonymous().await;
    peer.introduce().await;
    peer.pending().await;
    let inspect = vec![anonymous([Inspect])];
    server.node.set_rules(rules(inspect, vec![]));
    assert_eq!(peer.hear().await, None);
}

#[tokio::test]
async fn a_server_cannot_send_messages_in_the_name_of_another() {
    let server = ObjectServer::start(Rules::open()).await;
    let mut peer = server.local().await;
    peer.introduce().await;
    peer.say([peer.message([8; 16], lock("a"))]).await;
    assert_eq!(peer.hear().await, None);
    assert!(server.local().await.pending().await.entries.is_empty());
}

#[tokio::test]
async fn a_dialed_server_needs_the_member_right() {
    let participant = ObjectServer::start(Rules::open()).await;
    let address = participant
        .node
        .local_addr()
        .expect("the server is listening");
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::builder().name("n2").listen("127.0.0.1:0").objects();
    let node = node.object_server("n1", address.to_string());
    let node = node.rules(rules(vec![anonymous([Write])], vec![]));
    let node = node.data_dir(dir.path()).start().await.expect("started");
    let address = node
        .local_addr()
        .expect("the server is listening")
        .to_string();
    let client = connect(&address, "client").await;
    let [here, there] = ["n2:a", "n1:a"].map(|name| client.object(name).expect("a name"));
    let both = client
        .transaction()
        .put(&here, b"1")
        .put(&there, b"1")
        .await;
    let Err(CommitError::Unavailable { text, .. }) = &both else {
        panic!("{both:?}");
    };
    assert!(text.contains("lets anonymous member"), "{text}");
}

#[cfg(feature = "tls-ring")]
#[tokio::test]
async fn an_object_connection_ends_when_its_ca_is_removed() {
    use rm_net::{TlsConfig, TlsFiles};

    use rm_test_support::pki::{CertificateAuthority, Good, Pki};

    let (pki, kept, removed) = (
        Pki::new(),
        CertificateAuthority::new("kept"),
        CertificateAuthority::new("removed"),
    );
    pki.trust("ca.pem", &[&kept, &removed]);
    let files = |name: &str, ca| {
        pki.issue(name, ca, &["127.0.0.1", name], Good::Long);
        let [cert, key] = ["pem", "key"].map(|ending| pki.path(&format!("{name}.{ending}")));
        let files = TlsFiles::default().identity(cert, key);
        files.ca(pki.path("ca.pem"))
    };
    let tls = TlsConfig::load(files("server", &kept).client_ca(pki.path("ca.pem")));
    let (tls, dir) = (
        tls.expect("loaded"),
        tempfile::tempdir().expect("a directory"),
    );
    let node = Node::builder().name("n1").listen("127.0.0.1:0").objects();
    let node = node.tls(tls.clone()).data_dir(dir.path()).start().await;
    let node = node.expect("started");
    let mut clients = Vec::new();
    for (name, ca) in [("kept", &kept), ("removed", &removed)] {
        let client = Client::builder().endpoint(
            node.local_addr()
                .expect("the server is listening")
                .to_string(),
        );
        let client = client.tls(TlsConfig::load(files(name, ca)).expect("loaded"));
        clients.push(client.connect().await.expect("connected"));
    }
    let object = clients[0].object("n1:a").expect("a name");
    let can_read = async |at: usize| clients[at].snapshot([&object]).await.is_ok();
    assert_eq!([can_read(0).await, can_read(1).await], [true, true]);
    pki.trust("ca.pem", &[&kept]);
    tls.reload().expect("reloaded");
    assert_eq!([can_read(0).await, can_read(1).await], [true, false]);
}
