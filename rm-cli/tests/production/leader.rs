//! Runs the systemd unit of the guide to leaders.

use crate::site::SimulatedSite;

const GUIDE: &str = include_str!("../../../docs/guides/roles.md");

/// The number of stops. A duplicate signal would abort only some cleanups.
const STOPS: usize = 20;

/// A leader whose cleanup a second SIGTERM would abort. The cleanup starts no process, because
/// systemd also signals the processes that appear while it walks the service.
const SCHEDULER: &str = r#"#!/bin/bash
trap "read -t 0.5 <>/run/leading; echo cleaned >>/run/cleanups" EXIT
sh -c "echo >/run/leading; exec sleep 100"
"#;

#[test]
fn stopping_the_unit_of_a_leader_lets_its_cleanup_finish() {
    let Some(site) = SimulatedSite::boot_one_host() else {
        return;
    };
    let (_, block) = GUIDE.split_once("```ini\n").expect("a unit");
    let (unit, _) = block.split_once("```").expect("the end of the unit");
    site.run(&format!(
        "echo '{unit}' >/etc/systemd/system/scheduler.service
         echo '{SCHEDULER}' >scheduler
         install scheduler target/release/rmctl target/release/rmd /usr/local/bin
         mkfifo /run/leading; touch /run/cleanups
         systemd-run --service-type=notify rmd --data-dir /var/lib/locks --wait-if-empty=false
         systemctl enable scheduler"
    ));

    for stops in 1..=STOPS {
        // `reset-failed` clears the limit on the rate of starts.
        let printed = site.run(
            "systemctl reset-failed; systemctl start scheduler; read </run/leading
             systemctl stop scheduler; systemctl show --value -p Result scheduler
             wc -l </run/cleanups",
        );
        assert_eq!(printed, format!("success\n{stops}\n"));
    }
}
