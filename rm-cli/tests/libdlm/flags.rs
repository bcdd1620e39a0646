//! Tests that every flag that the C interface accepts takes effect, and that other flags are
//! ignored or rejected as in Linux.

use std::time::Duration;

use rm_dlm::Mode;
use rm_test_support::cli::Daemon;
use rm_test_support::cli::library::Library;
use rm_test_support::wait::wait_until;
use rustix::io::Errno;

use crate::host;
use crate::program::{NOQUEUE, Program, WAIT};

const EXPEDITE: u32 = 0x400;
const HEADQUE: u32 = 0x1000;
const NOORDER: u32 = 0x2000;
const TIMEOUT: u32 = 0x4_0000;

#[test]
fn lkf_wait_makes_every_lock_and_unlock_function_return_with_the_outcome() {
    let server = Daemon::start_with_lease("15s");
    let (one, other) = (host(&server), host(&server));
    let mut holder = Program::join(&one);
    for library in [Library::Threads, Library::NoThreads] {
        let mut program = Program::join_with(&other, library);
        for (lock, unlock) in [
            ("dlm_ls_lockx", "dlm_ls_unlock"),
            ("dlm_ls_lock", "dlm_ls_unlock"),
            ("dlm_lock", "dlm_unlock"),
        ] {
            let case = format!("{lock} in {library:?}");
            assert_eq!(holder.lock(0, WAIT, Mode::Ex), "granted", "{case}");
            let refused = program.call(lock, 0, WAIT | NOQUEUE, Mode::Ex);
            assert_eq!(refused, "busy", "{case}");
            assert_eq!(holder.call("dlm_ls_unlock", 0, WAIT, Mode::Nl), "unlocked");
            assert_eq!(program.call(lock, 0, WAIT, Mode::Ex), "granted", "{case}");
            assert_eq!(
                program.call(unlock, 0, WAIT, Mode::Nl),
                "unlocked",
                "{case}"
            );
        }
        assert_eq!(
            program.ask("completions"),
            "0",
            "LKF_WAIT suppresses the completion routine"
        );
    }
}

#[test]
fn lkf_wait_waits_while_another_host_holds_the_lock() {
    let server = Daemon::start_with_lease("15s");
    let (one, other) = (host(&server), host(&server));
    let _holder = Program::holding(&one, 0);
    let mut program = Program::join(&other);
    assert_eq!(program.lock(0, WAIT | TIMEOUT, Mode::Ex), "timed out");
}

#[test]
fn lkf_noorder_and_lkf_headque_pass_a_request_that_has_waited_long_at_another_host() {
    let server = Daemon::start_with_lease("15s");
    let (one, other) = (host(&server), host(&server));
    let (mut reader, mut writer) = (Program::join(&one), Program::join(&other));
    assert_eq!(reader.lock(0, WAIT, Mode::Pr), "granted");
    assert_eq!(writer.lock(0, 0, Mode::Ex), "pending");
    wait_until("the writer blocks new readers", || {
        reader.lock(1, WAIT | NOQUEUE, Mode::Pr) == "busy"
    });
    // `LKF_HEADQUE` must overtake even a writer that has waited for over a second, which is the
    // default limit for overtaking.
    std::thread::sleep(Duration::from_millis(1200));
    assert_eq!(reader.lock(2, WAIT | HEADQUE, Mode::Pr), "granted");
    assert_eq!(reader.lock(3, HEADQUE, Mode::Ex), "pending");
    assert_eq!(reader.lock(4, WAIT | NOORDER, Mode::Pr), "granted");
}

#[test]
fn lkf_expedite_grants_nl_although_requests_wait() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let mut program = Program::holding(&host, 0);
    assert_eq!(program.lock(1, 0, Mode::Ex), "pending");
    assert_eq!(program.lock(2, WAIT | EXPEDITE, Mode::Nl), "granted");
}

#[test]
fn unknown_flags_are_refused_only_by_unlock_functions() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let invalid = format!("error {}", Errno::INVAL.raw_os_error());
    for library in [Library::Threads, Library::NoThreads] {
        let mut program = Program::start(&host, library);
        program.ok("join 0 16");
        assert_eq!(program.lock(0, WAIT | 0x800_0000, Mode::Pr), "granted");
        assert_eq!(program.call("deadlock", 0, NOQUEUE, Mode::Nl), invalid);
        assert_eq!(program.call("dlm_ls_unlock", 0, NOQUEUE, Mode::Nl), invalid);
    }
}
