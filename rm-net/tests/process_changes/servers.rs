//! Tests of servers in a process that forks.

use std::io::Read as _;
use std::net::TcpListener;
use std::os::unix::net::UnixStream;

use rm_net::Node;
use rm_test_support::wait::wait_at_most;

use crate::harness::{IdleChild, TIMEOUT, TestServer, builder, in_child, isolated, wait};

#[test]
fn a_child_that_drops_an_inherited_server_leaves_it_running() {
    isolated(|| {
        let TestServer { node, dir } = TestServer::start();
        let node = in_child(node, drop);
        let server = TestServer { node, dir };
        assert!(wait(server.client().rw_lock("lock").write()).is_ok());
        assert!(wait(builder(server.dir.path()).start()).is_err());
    });
}

#[test]
fn a_stopped_server_frees_its_addresses_while_a_child_keeps_its_sockets_open() {
    isolated(|| {
        let server = TestServer::with(|builder| builder.listen("127.0.0.1:0"));
        let address = server.node.local_addr().expect("a TCP address");
        let _child = IdleChild::start();
        wait(server.node.stop());

        wait_at_most(TIMEOUT, "the port is free", || {
            TcpListener::bind(address).is_ok()
        });
        let data = tempfile::tempdir().expect("a directory");
        let successor = || {
            Node::builder()
                .listen(server.endpoint())
                .wait_if_empty(false)
                .data_dir(data.path())
        };
        wait_at_most(TIMEOUT, "the socket is free", || {
            wait(successor().start()).is_ok()
        });
    });
}

#[test]
fn a_peer_sees_a_connection_end_while_a_child_keeps_it_open() {
    isolated(|| {
        let server = TestServer::start();
        let mut peer = UnixStream::connect(server.dir.path().join("socket")).expect("connected");
        // The server accepts connections in order, so once this client is connected, `peer` has
        // been accepted too.
        let _client = server.client();
        let _child = IdleChild::start();
        wait(server.node.stop());

        peer.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        peer.read_to_end(&mut Vec::new()).expect("EOF is reached");
    });
}

#[test]
fn a_child_that_stops_an_inherited_server_leaves_it_running() {
    isolated(|| {
        #[cfg(feature = "objects")]
        let server = TestServer::with(rm_net::NodeBuilder::objects);
        #[cfg(not(feature = "objects"))]
        let server = TestServer::start();
        let guard = wait(server.client().rw_lock("lock").write_owned()).expect("free");

        in_child((), |()| {
            assert!(!server.node.is_connected());
            assert!(!wait(server.node.shut_down_gracefully(TIMEOUT)).is_complete);
            assert!(!wait(server.node.stop()).is_clean);
        });

        assert!(guard.is_valid());
        assert!(wait(server.client().rw_lock("lock").try_write()).is_err());
        assert!(wait(builder(server.dir.path()).start()).is_err());
    });
}
