//! Tests of access rules for identities that the transport authenticates: certificates, and user
//! IDs on Unix sockets.

use rm_core::access::{Action, Rule, Rules};
use rm_net::{Client, ConnectError, TlsConfig, TlsFiles};
use rm_protocol::session::packet::RefuseCode;
use rm_rwlock::AcquireError;
use rm_test_support::net::{Cluster, within};
use rm_test_support::pki::{CertificateAuthority, Good, Pki};

fn allow(who: &str, what: Action) -> Rule {
    Rule::new([who], [what]).expect("a rule")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_identity_determines_write_access() {
    let (pki, authority) = (Pki::new(), CertificateAuthority::new("first"));
    pki.trust("ca.pem", &[&authority]);
    pki.issue("server", &authority, &["127.0.0.1"], Good::Long);
    for name in ["writer", "reader", "unlisted"] {
        let uri = format!("spiffe://test/{name}");
        pki.issue(name, &authority, &[&uri], Good::Long);
    }
    let own = TlsFiles::default()
        .identity(pki.path("server.pem"), pki.path("server.key"))
        .client_ca(pki.path("ca.pem"));
    let tls = TlsConfig::load(own).expect("loaded");
    let rules = Rules::new(
        vec![
            allow("spiffe://test/writer", Action::Write),
            allow("spiffe://test/reader", Action::Read),
        ],
        vec![],
    );
    let rules = rules.expect("rules");
    let cluster = Cluster::with(|node| node.tls(tls).rules(rules)).await;
    let connect = async |name: &str| {
        let files = TlsFiles::default()
            .identity(
                pki.path(&format!("{name}.pem")),
                pki.path(&format!("{name}.key")),
            )
            .ca(pki.path("ca.pem"));
        let config = TlsConfig::load(files).expect("loaded");
        let builder = Client::builder().endpoint(&cluster.endpoint).name(name);
        within("an answer", builder.tls(config).connect()).await
    };
    let writer = connect("writer").await.expect("connected");
    drop(writer.rw_lock("x").write().await.expect("allowed"));
    let reader = connect("reader").await.expect("connected");
    let lock = reader.rw_lock("x");
    drop(lock.read().await.expect("allowed"));
    let Err(AcquireError::NotAllowed { why }) = lock.write().await else {
        panic!("a read-only identity could write");
    };
    let expected = "no [[allow]] rule of the server lets spiffe://test/reader write it";
    assert_eq!(why, expected);
    match connect("unlisted").await {
        Err(ConnectError::Refused { code, text, .. }) => {
            assert_eq!(code, RefuseCode::Denied);
            assert!(
                text.contains("lets spiffe://test/unlisted connect"),
                "{text}"
            );
        }
        other => panic!("expected a refusal of the unknown identity: {other:?}"),
    }
    writer.close().await;
    reader.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unix_socket_identity_is_the_user_id() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = format!("unix:{}", dir.path().join("rm.sock").display());
    let uid = rustix::process::getuid().as_raw();
    let me = allow(&format!("unix:uid={uid}"), Action::Write);
    let rules = Rules::new(vec![me], vec![]).expect("rules");
    let cluster = Cluster::with(|node| node.listen(&socket).rules(rules)).await;
    let here = Client::connect(&socket).await.expect("connected");
    drop(here.rw_lock("x").write().await.expect("allowed"));
    // Over TCP, the same process is anonymous.
    let refused = Client::connect(&cluster.endpoint).await.unwrap_err();
    assert!(
        refused.to_string().contains("lets anonymous connect"),
        "{refused}"
    );
    here.close().await;
}
