//! Tests of relative paths in a process that changes its working directory.

use std::env::set_current_dir;
use std::fs;
use std::path::Path;
use std::time::Duration;

use rm_file::{FileLock, FileLockError};
use rm_net::{Client, Node};
use rm_test_support::wait::wait_at_most;
use tempfile::TempDir;

use crate::harness::{TIMEOUT, builder, isolated, pending, wait};

/// Changes to a new, empty directory.
fn enter_new_dir() -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    set_current_dir(&dir).expect("entered");
    dir
}

/// Changes to a new subdirectory that is `levels` deep. Each level adds 200 bytes to the path.
fn descend(levels: usize) {
    let name = "d".repeat(199);
    for _ in 0..levels {
        fs::create_dir(&name).expect("created");
        set_current_dir(&name).expect("entered");
    }
}

#[test]
fn a_relative_file_lock_stays_the_same_lock_after_chdir() {
    isolated(|| {
        // In the second round, the directory's absolute path is too long for the kernel.
        for levels in [0, 21] {
            let _first = enter_new_dir();
            descend(levels);
            let lock = FileLock::new("job.lock");
            let guard = lock.write().blocking().expect("free");
            let second = enter_new_dir();

            assert!(guard.is_valid());
            assert_eq!([lock.path(), guard.path()], [Path::new("job.lock"); 2]);
            let error = lock.try_write().blocking().expect_err("held");
            assert!(error.to_string().starts_with("'job.lock' is locked"));
            let late = lock.write().timeout(Duration::from_millis(10)).blocking();
            assert!(matches!(late, Err(FileLockError::Timeout { .. })));
            assert_eq!(fs::read_dir(&second).expect("a directory").count(), 0);
        }
    });
}

#[test]
fn file_locks_with_one_relative_path_in_two_directories_have_separate_queues() {
    isolated(|| {
        let [first, second] = [(); 2].map(|()| {
            let dir = enter_new_dir();
            let lock = FileLock::new("job.lock");
            let guard = lock.write().blocking().expect("free");
            (dir, guard, pending(lock.write()))
        });
        wait_at_most(TIMEOUT, "the first request is queued", || {
            crate::files::queue_file(&first.0.path().join("job.lock")).exists()
        });
        let (_dir, guard, request) = second;
        drop(guard);
        assert!(wait(request).expect("granted").is_valid());
    });
}

#[test]
fn a_client_reconnects_to_the_same_relative_socket_after_chdir() {
    isolated(|| {
        // The second socket's absolute path is too long for a socket address.
        for levels in [0, 1] {
            let _first = enter_new_dir();
            descend(levels);
            let dir = std::env::current_dir().expect("the working directory");
            let builder = Node::builder()
                .listen("unix:socket")
                .wait_if_empty(false)
                .data_dir(dir.join("data"));
            let server = wait(builder.start()).expect("the server starts");
            let client = wait(Client::connect("unix:socket")).expect("the client connects");
            assert!(wait(server.shut_down_gracefully(Duration::from_secs(5))).is_complete);
            wait(server.stop());
            wait_at_most(TIMEOUT, "the client is disconnected", || {
                !client.is_connected()
            });
            wait_at_most(TIMEOUT, "the socket is removed", || {
                !dir.join("socket").exists()
            });

            let _second = enter_new_dir();
            // The restarted server reaches the directory through a symlink, so that the socket path
            // is short enough.
            let short = tempfile::tempdir().expect("a directory");
            std::os::unix::fs::symlink(&dir, short.path().join("link")).expect("a link");
            let address = format!("unix:{}/link/socket", short.path().display());
            let builder = Node::builder()
                .listen(address)
                .wait_if_empty(false)
                .data_dir(dir.join("data"));
            let _server = wait(builder.start()).expect("the server starts again");
            wait_at_most(TIMEOUT, "the client has reconnected", || {
                client.is_connected()
            });
        }
    });
}

#[test]
fn a_relay_reaches_its_relative_creditor_after_chdir() {
    isolated(|| {
        let first = enter_new_dir();
        let relay = Node::builder().listen("unix:relay").creditor("unix:socket");
        let relay = wait(relay.start()).expect("the relay starts");
        let _second = enter_new_dir();
        let _server = wait(builder(first.path()).start()).expect("the server starts");
        wait_at_most(TIMEOUT, "the relay has connected", || relay.is_connected());
    });
}

#[test]
fn a_server_removes_its_relative_socket_after_chdir() {
    isolated(|| {
        let first = enter_new_dir();
        let builder = Node::builder().listen("unix:socket");
        let server = wait(
            builder
                .wait_if_empty(false)
                .data_dir(first.path().join("data"))
                .start(),
        )
        .expect("started");
        let _second = enter_new_dir();
        wait(server.stop());
        wait_at_most(TIMEOUT, "the socket is removed", || {
            !first.path().join("socket").exists()
        });
    });
}

#[cfg(feature = "tls-ring")]
#[test]
fn relative_tls_files_are_reloaded_from_their_directory_after_chdir() {
    use rm_net::{TlsConfig, TlsFiles};

    use rm_test_support::pki::{CertificateAuthority, Pki};

    isolated(|| {
        let pki = Pki::new();
        let (old, new) = (
            CertificateAuthority::new("old"),
            CertificateAuthority::new("new"),
        );
        pki.trust("ca.pem", &[&old]);
        set_current_dir(pki.path("")).expect("entered");
        let config = TlsConfig::load(TlsFiles::default().ca("ca.pem")).expect("loaded");
        let _second = enter_new_dir();

        pki.trust("ca.pem", &[&old, &new]);
        config.reload().expect("reloaded");
        let files: Vec<_> = config
            .certificates()
            .into_iter()
            .map(|it| it.file)
            .collect();
        assert_eq!(files, [Path::new("ca.pem"); 2]);
    });
}
