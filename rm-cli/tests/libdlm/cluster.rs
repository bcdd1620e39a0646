//! Tests of `libdlm` programs in a cluster, where the locks of one program depend on leases with
//! different servers.

use std::os::unix::process::ExitStatusExt as _;

use rm_net::testing::Etcd;
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::proxy::{Cable, Proxy};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use crate::program::{self, Program, WAIT};

#[test]
fn program_is_terminated_when_server_of_some_of_its_locks_is_unreachable() {
    program::prepare();
    let Some(etcd) = Etcd::start() else { return };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let proxy = runtime.block_on(Proxy::to("127.0.0.1:0"));
    let coordinator = format!("etcd={}", etcd.endpoint());
    let member = |flags: &[&str]| {
        Daemon::start_with(&[&["--lease", "4s", "--coordinator", &coordinator], flags].concat())
    };
    // With these member names, the lock that represents the lockspace itself is managed by the
    // member that stays reachable.
    let distant = member(&["--name", "n1", "--advertise", &proxy.endpoint]);
    proxy.lead_to(&distant.address);
    let near = member(&["--name", "n2"]);
    wait_until("both members are active", || {
        let status = objects(&near.run(&["--json", "status"]));
        let mut lines = status.iter();
        lines.any(|line| line["members"] == 2 && line["standing"] == "active")
    });
    let host = Agent::with(&near, &["--lease=4s", "--dlm", "--dlm-on-lost=kill"]);
    let (mut holder, mut idle) = (Program::join(&host), Program::join(&host));
    for lock in 0..32 {
        let status = holder.ask(&format!("dlm_ls_lock 0 {WAIT:x} 5 volume-{lock}"));
        assert_eq!(status, "granted");
    }
    proxy.set(Cable::Cut);
    let ended = holder.0.end();
    assert_eq!(ended.signal(), Some(Signal::TERM.as_raw()), "{ended}");
    idle.ok("leave");
}
