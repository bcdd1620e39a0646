//! Tests of the recommended constructor.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::time::Duration;

use rm_net::{AcquireError, Client, LockSpec, Node, TlsConfig, TlsFiles};
use rm_test_support::net::process::Process;
use rm_test_support::net::{Cluster, within};
use rm_test_support::pki::{CertificateAuthority, Good, Pki};

async fn outcome_with(variables: &[(&str, &str)]) -> String {
    Process::service(variables, "write").heard("outcome").await
}

#[tokio::test]
async fn client_starts_before_its_server() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = format!("unix:{}/socket", dir.path().display());
    let client = Client::from_env()
        .endpoint(&address)
        .await
        .expect("started");
    let lock = client.rw_lock("x");
    let early = lock
        .write()
        .timeout(Duration::from_millis(50))
        .await
        .map(drop);
    assert!(early.is_err_and(|error| error == AcquireError::Unavailable && error.is_temporary()));

    let server = Node::builder()
        .listen(&address)
        .wait_if_empty(false)
        .data_dir(dir.path().join("data"));
    let _server = server.start().await.expect("started");
    assert!(within("the grant", lock.write()).await.is_ok());
}

#[tokio::test]
#[allow(clippy::print_stderr, reason = "a skipped test says so")]
async fn client_finds_an_agent_that_starts_later() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some(mut service) = Process::isolated_service(dir.path()) else {
        return eprintln!("skipped: this user cannot create namespaces");
    };
    service.heard::<String>("started").await;

    let cluster = Cluster::start().await;
    let sockets = dir.path().join("rm");
    let created = DirBuilder::new().mode(0o700).create(&sockets);
    created.expect("a directory");
    let address = format!("unix:{}/agent.sock", sockets.display());
    let agent = Node::builder().listen(address).creditor(&cluster.endpoint);
    let _agent = agent.start().await.expect("started");
    assert_eq!(service.heard::<String>("outcome").await, "done");
}

#[tokio::test]
async fn client_reads_its_certificates_from_the_environment() {
    let (pki, ca) = (Pki::new(), CertificateAuthority::new("ca"));
    pki.trust("ca.pem", &[&ca]);
    pki.issue("server", &ca, &["127.0.0.1"], Good::Long);
    pki.issue("client", &ca, &["client"], Good::Long);
    let path = |file| pki.path(file).display().to_string();

    let files = TlsFiles::default().identity(path("server.pem"), path("server.key"));
    let config = TlsConfig::load(files.client_ca(path("ca.pem"))).expect("loaded");
    let cluster = Cluster::with(|server| server.tls(config)).await;

    let variables = [
        ("RM_ENDPOINTS", &*cluster.endpoint),
        ("RM_TLS_CA", &path("ca.pem")),
        ("RM_TLS_CERT", &path("client.pem")),
        ("RM_TLS_KEY", &path("client.key")),
    ];
    assert_eq!(outcome_with(&variables).await, "done");
}

#[tokio::test]
async fn bad_settings_fail_without_a_server() {
    let absent = ("RM_ENDPOINTS", "unix:/nowhere/socket");
    for (variable, text) in [
        (("RM_ENDPOINTS", "no port"), "no port"),
        (("RM_ENDPOINTS", "192.0.2.1:7600"), "another machine"),
        (("RM_TLS_CA", "/nowhere/ca.pem"), "/nowhere/ca.pem"),
        (("RM_TLS_CERT", "/nowhere/client.pem"), "RM_TLS_KEY"),
    ] {
        let outcome = outcome_with(&[absent, variable]).await;
        assert!(outcome.contains(text), "{variable:?}: {outcome}");
    }
}

#[tokio::test]
async fn one_error_type_serves_a_function_that_only_uses_locks() -> Result<(), AcquireError> {
    let node = Node::in_process();
    let lock = node.rw_lock("x");
    lock.upgradable_read()
        .await?
        .upgrade()
        .await?
        .release()
        .await?;
    node.lock_all(["x", "y"].map(LockSpec::write))
        .await?
        .release()
        .await?;
    assert!(lock.try_write().await.is_ok());
    Ok(())
}
