//! Tests of the answers of a member that is outside its cluster.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use rm_test_support::cli::Daemon;
use rm_test_support::cli::http::{self, get};
use rm_test_support::net::TIMEOUT;

/// A member whose etcd never answers.
struct Outsider {
    daemon: Daemon,
    page: String,
    _etcd: TcpListener,
}

impl Outsider {
    fn start() -> Self {
        let etcd = TcpListener::bind("127.0.0.1:0").expect("bound");
        let coordinator = format!("etcd={}", etcd.local_addr().expect("an address"));
        let (daemon, page) = http::daemon(&["--coordinator", &coordinator]);
        Self {
            daemon,
            page,
            _etcd: etcd,
        }
    }
}

#[test]
fn member_outside_its_cluster_is_not_routable() {
    let outsider = Outsider::start();
    assert_eq!(get(&outsider.page, "/routez").status, 503);
}

#[test]
fn member_outside_its_cluster_does_not_report_on_the_clusters_locks() {
    let outsider = Outsider::start();
    for path in [
        "/waits",
        "/resources?of=cluster",
        "/resource?type=1&name=x",
        "/why?type=1&name=x",
    ] {
        let answer = get(&outsider.page, path);
        assert_eq!(answer.status, 503, "{path}: {}", answer.body);
        assert!(answer.body.contains("not a member"), "{}", answer.body);
    }
}

#[test]
fn member_outside_its_cluster_answers_a_caller_that_sends_no_hello() {
    const TLS_RECORD: &[u8] = &[22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3];

    let outsider = Outsider::start();
    for request in [TLS_RECORD, b"GET / HTTP/1.1\r\n\r\n"] {
        let mut stream = TcpStream::connect(&outsider.daemon.address).expect("connected");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream.write_all(request).expect("sent");

        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).expect("an answer");
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.contains("its cluster"), "{answer:?}");
    }
}
