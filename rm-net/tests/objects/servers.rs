//! Object server fixtures.

use std::collections::BTreeMap;
use std::path::Path;

use rm_net::{Client, Node};
use rm_test_support::net::{LONG_LEASE, connect};
use rm_test_support::proxy::Proxy;
use tempfile::TempDir;

/// Two object servers, `n1` and `n2`, that are configured as each other's peers.
pub(crate) struct ObjectServers {
    pub(crate) dir: TempDir,
    nodes: BTreeMap<&'static str, Node>,
}

pub(crate) fn address(dir: &Path, name: &str) -> String {
    format!("unix:{}", dir.join(format!("{name}.sock")).display())
}

impl ObjectServers {
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut servers = Self {
            dir,
            nodes: BTreeMap::new(),
        };
        for name in ["n1", "n2"] {
            servers.start_one(name).await;
        }
        servers
    }

    pub(crate) async fn start_one(&mut self, name: &'static str) {
        let dir = self.dir.path();
        let others = ["n1", "n2"].into_iter().filter(|other| *other != name);
        let builder = Node::builder().name(name).listen(address(dir, name));
        let builder = builder
            .wait_if_empty(false)
            .data_dir(dir.join(name))
            .lease(LONG_LEASE)
            .objects();
        let builder = others.fold(builder, |builder, other| {
            builder.object_server(other, address(dir, other))
        });
        let node = builder.start().await.expect("started");
        self.nodes.insert(name, node);
    }

    pub(crate) async fn stop(&mut self, name: &str) {
        let node = self.nodes.remove(name).expect("the server is running");
        node.stop().await;
    }

    pub(crate) async fn client(&self) -> Client {
        let endpoint = address(self.dir.path(), "n1");
        connect(&endpoint, "client").await
    }
}

/// One object server, `n1`, that can be reached directly and through a proxy.
pub(crate) struct Proxied {
    pub(crate) node: Node,
    pub(crate) direct: String,
    pub(crate) proxy: Proxy,
    _dir: TempDir,
}

impl Proxied {
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let builder = Node::builder().name("n1").listen("127.0.0.1:0");
        let node = builder
            .lease(LONG_LEASE)
            .data_dir(dir.path())
            .objects()
            .start()
            .await
            .expect("started");
        let direct = node
            .local_addr()
            .expect("the server is listening")
            .to_string();
        Self {
            proxy: Proxy::to(&direct).await,
            node,
            direct,
            _dir: dir,
        }
    }
}

/// Makes all writes to an object server's database fail until the returned connection is dropped.
pub(crate) fn block_database_writes(dir: &Path, name: &str) -> rusqlite::Connection {
    let file = dir.join(name).join("objects.db");
    let database = rusqlite::Connection::open(file).expect("opened");
    database.execute_batch("BEGIN IMMEDIATE").expect("locked");
    database
}
