//! Enables the agent's unit for LVM with the commands of `extras/libdlm/lvm.md`.

use crate::site::SimulatedSite;

const PAGE: &str = include_str!("../../../extras/libdlm/lvm.md");

/// Starts a server and the ordinary agent. The settings replace the on-lost command, which would
/// reset the machine that runs the test.
const PREPARE: &str = "
    install target/release/rmctl target/release/rmd /usr/bin
    install -m 644 packaging/systemd/*.service /usr/lib/systemd/system
    install -D -m 600 <(echo secret) /etc/credstore/rmd.key
    groupadd --system rm
    printf '%s\\n' RM_CREDITOR=127.0.0.1:7600 RM_DLM_ON_LOST=true >/etc/default/rmd-agent
    systemd-run --service-type=notify rmd --data-dir /var/lib/locks
    systemctl enable --now rmd-agent";

#[test]
fn the_unit_for_lvm_takes_over_the_name_and_the_key_of_the_agent() {
    let Some(site) = SimulatedSite::boot_one_host() else {
        return;
    };
    site.run(PREPARE);
    let (_, block) = PAGE.split_once("```sh\n").expect("commands");
    site.run(block.split_once("```").expect("the end of the commands").0);

    let printed = site.run(
        "systemctl restart rmd-agent; rmctl dlm ls >&2; rmctl lock x -- true
         systemctl show --value -p FailureAction rmd-agent
         agent=$(systemctl show --value -p MainPID rmd-agent-dlm)
         cat /proc/$agent/root/run/credentials/rmd-agent.service/rmd.key",
    );
    assert_eq!(printed, "reboot-immediate\nsecret\n");
}
