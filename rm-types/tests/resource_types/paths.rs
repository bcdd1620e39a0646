//! Tests of path locks.

use core::task::Poll;
use core::time::Duration;

use rm_core::runtime::Scope;
use rm_core::testing::trial::{Deployment, Trial};
use rm_types::doc::{block_on, domain};
use rm_types::{AcquireError, LostReason, PathLock, PathType};

use crate::conflict_tables::poll;

#[test]
fn lock_conflicts_only_with_its_ancestors_and_descendants() {
    let domain = domain();
    let request = |path, writes| {
        let lock = PathLock::new(&domain, path);
        block_on(if writes {
            lock.try_write()
        } else {
            lock.try_read()
        })
    };
    for (first, second) in [(false, false), (false, true), (true, false), (true, true)] {
        let _guard = request("a/b", first).expect("free");
        for related in ["/", "a", "a/b", "/a//b/", "a/b/c/d"] {
            assert_eq!(
                request(related, second).is_err(),
                first || second,
                "{related}"
            );
        }
        for unrelated in ["b", "a/c", "a/bc"] {
            assert!(request(unrelated, second).is_ok(), "{unrelated}");
        }
    }
}

#[test]
fn invalid_paths_are_rejected() {
    for path in ["", "a/../b", "./a", &"a/".repeat(200)] {
        let outcome = block_on(PathLock::new(&domain(), path).read());
        assert!(
            matches!(
                outcome,
                Err(AcquireError::BadName(_) | AcquireError::BadRequest { .. })
            ),
            "{path}"
        );
    }
}

#[test]
fn timeout_releases_the_ancestors() {
    let mut network = Deployment::new(&Trial::new(PathType));
    let [parent, child] = ["a", "a/b"].map(|path| PathLock::new(network.server(), path));
    let _reader = block_on(child.read()).expect("free");
    let mut writer = child.write().timeout(Duration::from_secs(600));
    assert!(poll(&mut writer).is_pending());
    network.fire_timer();
    assert!(matches!(
        poll(&mut writer),
        Poll::Ready(Err(AcquireError::Timeout { .. }))
    ));
    assert!(block_on(parent.try_read()).is_ok());
}

#[test]
fn holder_learns_of_a_request_for_an_ancestor() {
    let domain = domain();
    let guard = block_on(PathLock::new(&domain, "a/b/c").read()).expect("free");
    let mut request = PathLock::new(&domain, "a/b").write().label("move");
    assert!(poll(&mut request).is_pending());
    assert_eq!(block_on(guard.wanted()).expect("valid").label, "move");
}

#[test]
fn request_fails_if_an_ancestor_is_lost_while_it_waits() {
    let mut network = Deployment::new(&Trial::new(PathType));
    let holder = block_on(PathLock::new(network.server(), "a/b").write()).expect("free");
    let mut request = PathLock::new(&network.connect("client"), "a/b").write();
    for _ in 0..2 {
        assert!(poll(&mut request).is_pending());
        network.settle();
    }
    network.expire_lease(0);
    drop(holder);
    network.settle();
    assert_eq!(
        block_on(request).err(),
        Some(AcquireError::SessionLost(LostReason::LeaseExpired))
    );
}

#[test]
fn lock_on_the_root_covers_every_path() {
    let domain = domain();
    let [root, path] = ["/", "a/b"].map(|path| PathLock::new(&domain, path));
    let reader = block_on(root.read()).expect("free");
    assert!(block_on(root.try_read()).is_ok() && block_on(path.try_read()).is_ok());
    assert!(block_on(root.try_write()).is_err() && block_on(path.try_write()).is_err());
    drop(reader);
    let _writer = block_on(root.write()).expect("free");
    assert!(block_on(path.try_read()).is_err());
}

#[test]
fn shutdown_report_names_the_same_intention_on_every_ancestor() {
    let domain = domain();
    let _writer = block_on(PathLock::new(&domain, "a/b").write()).expect("free");

    let report = block_on(domain.shut_down_gracefully(Scope::Everything, Duration::ZERO));
    let holds = report.in_the_way.iter();
    let mut modes: Vec<_> = holds
        .map(|hold| format!("{} {}", hold.key, hold.mode))
        .collect();
    modes.sort();
    assert_eq!(modes, ["/ IntentWrite", "a IntentWrite", "a/b Write"]);
}
