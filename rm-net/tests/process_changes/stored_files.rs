//! Tests of data directories and fenced files in a process that forks or changes its working
//! directory.

use std::env::set_current_dir;
use std::fs;
use std::path::Path;

use rm_net::fenced_file::FencedFile;
use rm_net::{Client, Node, StartError};

use crate::harness::{TestServer, in_child, isolated, wait};

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).expect("readable").next().is_none()
}

#[test]
fn a_relative_data_directory_stays_the_same_directory_after_chdir() {
    isolated(|| {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        set_current_dir(&first).expect("entered");
        let builder = Node::builder().listen("127.0.0.1:0").data_dir("data");
        set_current_dir(&second).expect("entered");
        let node = wait(builder.start()).expect("started");
        let address = node
            .local_addr()
            .expect("the server is listening")
            .to_string();
        let _client = wait(Client::connect(&address)).expect("connected");

        let state = fs::read_to_string(first.path().join("data/state.json")).expect("there");
        assert!(state.contains(r#""lent":true"#), "{state}");
        assert!(is_empty(second.path()));
    });
}

#[test]
fn a_relative_fenced_file_stays_the_same_file_after_chdir() {
    isolated(|| {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        set_current_dir(&first).expect("entered");
        let file = FencedFile::new("volumes").expect("a name");
        file.write(105, b"new").expect("admitted");
        set_current_dir(&second).expect("entered");

        file.write(101, b"late").expect_err("refused");
        assert!(is_empty(second.path()));
    });
}

#[test]
fn a_child_that_stops_an_inherited_server_neither_unlocks_nor_writes_its_directory() {
    isolated(|| {
        let server = TestServer::start();
        let _client = server.client();
        let data = server.dir.path().join("data");
        let read = || ["state.json", "borrowers"].map(|name| fs::read(data.join(name)).ok());
        let before = read();
        let _node = in_child(server.node, |node| {
            assert!(!wait(node.stop()).is_clean);
        });

        assert_eq!(read(), before);
        let second = Node::builder().listen("127.0.0.1:0").data_dir(&data);
        let refused = wait(second.start());
        assert!(matches!(refused, Err(StartError::DataDirInUse { .. })));
    });
}
