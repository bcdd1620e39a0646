//! Runs the commands of `docs/operations/production.md` on Debian machines in namespaces.
//!
//! A new cluster waits for up to 75 s before it grants a lock, so each test takes one cluster
//! through several steps. The tests need root privileges, and the system that `.ci/install machines`
//! creates. Otherwise they print a notice and are skipped. In CI, a missing system is a failure.

#![cfg(all(
    target_os = "linux",
    feature = "etcd",
    feature = "http",
    feature = "tls-ring"
))]
#![allow(clippy::print_stderr, reason = "a skipped test prints a notice")]

mod dlm_unit;
mod leader;
mod site;

use rm_test_support::process::{Running, code};
use rm_test_support::wait::wait_at_most;

use self::site::{Addressing, SimulatedSite, TIMEOUT};

const PAGE: &str = include_str!("../../../docs/operations/production.md");

const DEPLOY_PACKAGE: &str = "~/locks/deploy --package target/debian/rmd_*.deb";

/// Returns the commands in the code blocks of one section of the page.
fn commands(heading: &str) -> Vec<&'static str> {
    let section = PAGE.split("\n## ").find(|it| it.starts_with(heading));
    let blocks = section.expect(heading).split("```sh\n").skip(1);
    let lines = |block: &'static str| block.lines().take_while(|line| *line != "```");
    blocks.flat_map(lines).collect()
}

#[test]
fn the_installation_has_at_most_ten_commands_and_ends_with_the_doctor() {
    let commands = commands("Install");
    assert!(commands.len() <= 10, "{commands:#?}");
    assert!(!commands.iter().any(|line| line.contains([';', '&', '|'])));
    assert_eq!(commands.last(), Some(&"rmctl doctor"));
}

#[test]
fn the_page_yields_a_monitored_cluster_whose_holders_survive_maintenance() {
    let Some(site) = SimulatedSite::boot(Addressing::Names) else {
        return;
    };
    site.install();
    // Three members, their etcd servers and two agents. The jobs of Debian's default settings keep
    // their last samples for five minutes.
    site.wait_for_metric(r#"sum(up{job=~"rmd|etcd"})"#, 8);
    keys_are_private_and_the_group_can_lock(&site);
    site.wait_for_metric("sum(rmd_ready)", 5);
    site.wait_for_metric("count(ALERTS) or vector(0)", 0);

    let mut holder = Running::start(site.shell("ssh root@web1.example.org rmctl hold a b c d e f"));
    assert!(holder.lines.find("held").is_some());
    renewal_restarts_nothing(&site);
    invalid_rules_are_not_installed(&site);
    invalid_agent_settings_are_not_installed(&site);
    changed_settings_restart_the_services(&site);
    crashed_etcd_is_restarted(&site);
    stopped_etcd_raises_its_alert(&site);
    older_package_is_a_rollback(&site);
    site.fail("ssh root@web2.example.org rmctl lock -n a -- true", "'a'");
    holder.close_stdin();
    assert_eq!(holder.end().code(), Some(0), "the holder lost a lock");

    a_denied_client_cannot_lock(&site);
    site.wait_for_doctor();
}

#[test]
fn a_cluster_of_addresses_replaces_a_lost_machine_and_grows() {
    let Some(site) = SimulatedSite::boot(Addressing::Ipv6) else {
        return;
    };
    site.install();

    site.erase("n1.example.org");
    site.run("echo '# Changed.' >>~/locks/members/n2.example.org/etcd.env");
    site.fail(
        "~/locks/deploy n2.example.org",
        "another etcd server is down",
    );
    let printed = site.run(&format!("{DEPLOY_PACKAGE} n1.example.org"));
    assert!(printed.contains("replacing the etcd server"), "{printed}");
    site.wait_for_members(3);

    site.run("rmctl setup member ~/locks n4.example.org");
    site.run("ssh root@n4.example.org 'mkdir /etc/rm; echo lease = 5 >/etc/rm/rmd.toml'");
    let deploy = format!("{DEPLOY_PACKAGE} --user ada n4.example.org");
    site.fail(&deploy, "already has settings");
    site.run("ssh root@n4.example.org rm /etc/rm/rmd.toml");
    site.run(&deploy);
    // The script has waited for the new member.
    let status =
        site.run(". ~/locks/admin/env; rmctl --json --endpoints '[n4.example.org]:7600' status");
    assert!(status.contains("\"active\""), "{status}");
    site.wait_for_members(4);

    site.run("rmctl setup cluster ~/other n2.example.org");
    site.fail("~/other/deploy", "this machine is members/");
    site.run("ssh root@web2.example.org rmctl lock -w 120 hello -- true");
    site.wait_for_doctor();
}

#[test]
fn a_cluster_with_ipv6_names_retires_a_machine_and_rebuilds_etcd() {
    let Some(site) = SimulatedSite::boot(Addressing::NamesWithOnlyIpv6) else {
        return;
    };
    site.install();
    lock_types_reach_members_and_agents(&site);

    // The first name is a typing error, which the operator corrects before deploying.
    site.run("rmctl setup member ~/locks n44.example.org --replace n1.example.org");
    site.run("rmctl setup member ~/locks n4.example.org --replace n44.example.org");
    site.run(DEPLOY_PACKAGE);
    site.fail(
        "ssh root@n1.example.org 'systemctl is-active etcd rmd >&2'",
        "inactive",
    );
    site.wait_for_members(3);

    let token = || {
        let lock = "rmctl lock -w 120 hello -- printenv RM_FENCE";
        let printed = site.run(&format!("ssh root@web1.example.org {lock}"));
        printed.trim().parse::<u64>().expect("a token")
    };
    let before = token();
    site.erase("n2.example.org");
    site.erase("n3.example.org");
    site.fail(
        &format!("{DEPLOY_PACKAGE} n2.example.org n3.example.org"),
        "Rebuild etcd",
    );
    site.run(&commands("Rebuild etcd").join("\n").replace("n1", "n4"));
    assert!(token() > before);
}

fn lock_types_reach_members_and_agents(site: &SimulatedSite) {
    let table = "[[lock-type]]\nname = \"gate\"\nid = 5001\n\
        modes = [{ name = \"Pass\", access = \"write\", conflicts = [\"Pass\"] }]";
    site.run(&format!(
        "echo '{table}' >~/locks/lock-types.toml; ~/locks/deploy"
    ));
    site.run("ssh root@web1.example.org rmctl lock -w 120 --type gate --mode Pass a -- true");
}

fn crashed_etcd_is_restarted(site: &SimulatedSite) {
    // This signal makes etcd exit with an error, as a panic does.
    site.run("ssh root@n3.example.org systemctl kill --signal QUIT etcd");
    wait_at_most(TIMEOUT, "systemd has restarted etcd", || {
        let state =
            site.run("ssh root@n3.example.org systemctl show -p NRestarts -p SubState etcd");
        !state.contains("NRestarts=0") && state.contains("=running")
    });
}

fn stopped_etcd_raises_its_alert(site: &SimulatedSite) {
    let warning = "etcd runs without its server";
    site.run("ssh root@n3.example.org systemctl stop etcd");

    // The members check etcd only every ten seconds.
    wait_at_most(TIMEOUT, "the doctor reports the lost server", || {
        let report = site.run(". ~/locks/admin/env; rmctl doctor 2>&1 || true");
        report.contains(warning)
    });
    site.fail("~/locks/deploy web2.example.org", warning);
    site.wait_for_metric(
        r#"count(ALERTS{alertname="RmdEtcdDown",alertstate="firing"})"#,
        1,
    );
    site.run("~/locks/deploy n3.example.org");
}

fn older_package_is_a_rollback(site: &SimulatedSite) {
    site.run("VERSION=0.9.0 packaging/debian/build");
    site.run("~/locks/deploy --package target/debian/rmd_0.9.0*.deb n2.example.org");
    let installed = site.run("ssh root@n2.example.org dpkg-query --show rmd");
    assert!(installed.contains("0.9.0"), "{installed}");
}

fn keys_are_private_and_the_group_can_lock(site: &SimulatedSite) {
    let find = "find /etc/rm /etc/credstore -name \\*.key -printf \"%m %u\\n\"";
    let keys = site.run(&format!("ssh root@n1.example.org '{find}'"));
    assert_eq!(keys, "600 etcd\n600 root\n600 root\n");
    let lock = "setpriv --reuid ada --regid ada --init-groups rmctl lock -w 120 mine -- true";
    let lock = format!("ssh root@web2.example.org 'cd /; {lock}'");
    site.fail(&lock, "agent.sock");
    site.run("ssh root@web2.example.org usermod --append --groups rm ada");
    site.run(&lock);
}

fn renewal_restarts_nothing(site: &SimulatedSite) {
    let read = "ssh root@n1.example.org cat /etc/rm/rmd.pem";
    let (certificate, processes) = (site.run(read), site.processes());
    site.run(&commands("Renew").join("\n"));
    assert_ne!(site.run(read), certificate);
    assert_eq!(site.processes(), processes);
}

fn invalid_rules_are_not_installed(site: &SimulatedSite) {
    site.run("echo nonsense >>~/locks/rules.toml");
    site.fail("~/locks/deploy", "stopped at n1.example.org");
    site.run("sed -i /nonsense/d ~/locks/rules.toml");
    site.run("ssh root@n1.example.org cat /etc/rm/rules.toml | cmp - ~/locks/rules.toml");
}

fn invalid_agent_settings_are_not_installed(site: &SimulatedSite) {
    let file = "~/locks/clients/web1.example.org/agent.env";
    site.run(&format!("echo RM_LEASE=x >>{file}"));
    site.fail("~/locks/deploy web1.example.org", "are invalid");
    site.run(&format!("sed -i /RM_LEASE/d {file}"));
}

fn changed_settings_restart_the_services(site: &SimulatedSite) {
    let before = site.processes();
    // The holder's agent keeps running, because its restart has a deadline that a busy machine can
    // miss.
    let files = "members/*/rmd.toml members/*/etcd.env clients/web2.*/agent.env";
    site.run(&format!(
        "cd ~/locks; sed -i '1a # Changed.' {files}; ./deploy"
    ));
    let after = site.processes();
    let is_new = |line| !before.lines().any(|old| old == line);
    assert!(after.lines().all(is_new), "{before}{after}");
    site.wait_for_members(3);
}

fn a_denied_client_cannot_lock(site: &SimulatedSite) {
    let rule = "[[deny]]\nwho = [\"rm://client/billing\"]\nwhat = [\"read\"]";
    let lock = ". ~/locks/clients/billing/env; rmctl lock -w 120 invoices -- true";
    site.run("rmctl setup client ~/locks billing --no-agent");
    site.run(lock);
    site.run(&format!(
        "echo '{rule}' >>~/locks/rules.toml; ~/locks/deploy"
    ));
    wait_at_most(TIMEOUT, "the rule applies", || {
        code(&site.attempt(lock)) == Some(77)
    });
}
