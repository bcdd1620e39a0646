//! Tests that a forked child shares its parent's lockspaces, and that the parent is unaffected when
//! the child closes them.

use rm_dlm::Mode;
use rm_test_support::cli::Daemon;
use rm_test_support::cli::library::Library;

use crate::host;
use crate::program::{Program, WAIT};

#[test]
fn a_child_that_closes_what_it_inherited_leaves_the_parents_lock_and_handle_intact() {
    let server = Daemon::start_with_lease("15s");
    let (one, other) = (host(&server), host(&server));
    let mut rival = Program::join(&other);
    for (library, has_threads, action) in [
        (Library::NoThreads, false, "close"),
        (Library::NoThreads, false, "force"),
        (Library::Threads, true, "close"),
        (Library::Threads, true, "cleanup"),
        (Library::Threads, true, "exit"),
        (Library::Threads, true, "force"),
    ] {
        let case = format!("{action} in {library:?}");
        let (lock, unlock) = match action {
            "cleanup" => ("dlm_lock", "dlm_unlock"),
            _ => ("dlm_ls_lock", "dlm_ls_unlock"),
        };
        let mut parent = Program::join_with(&one, library);
        if has_threads {
            parent.ok("threads");
        }
        assert_eq!(parent.call(lock, 0, WAIT, Mode::Ex), "granted", "{case}");
        parent.ok(&format!("child-{action}"));
        assert_eq!(rival.try_lock(), "busy", "{case}");
        assert_eq!(parent.call(unlock, 0, WAIT, Mode::Nl), "unlocked", "{case}");
    }
}

#[test]
fn a_child_cannot_leave_a_lockspace_in_which_its_parent_holds_a_lock() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let mut parent = Program::holding(&host, 0);
    parent.ok("child-release");
    assert_eq!(parent.call("dlm_ls_unlock", 0, WAIT, Mode::Nl), "unlocked");
}

#[test]
fn a_child_can_open_a_lockspace_while_its_parent_has_threads() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let mut parent = Program::join(&host);
    parent.ok("threads");
    parent.ok("child-open");
}

#[test]
fn a_daemon_keeps_the_locks_and_the_handle_that_its_parent_closed() {
    let server = Daemon::start_with_lease("15s");
    let (one, other) = (host(&server), host(&server));
    let mut daemon = Program::holding(&one, 0);
    daemon.ok("threads");
    daemon.ok("daemonize");
    let mut rival = Program::join(&other);
    assert_eq!(rival.try_lock(), "busy");
    assert_eq!(daemon.call("dlm_ls_unlock", 0, WAIT, Mode::Nl), "unlocked");
    assert_eq!(daemon.lock(0, WAIT, Mode::Ex), "granted");
    daemon.ok("leave");
    assert_eq!(rival.lock(0, WAIT, Mode::Ex), "granted");
}
