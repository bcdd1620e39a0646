//! The files for plain machines.
//!
//! ```text
//! rules.toml       the access rules of all members
//! lock-types.toml  the declared lock types of all members and agents, if the user adds this file
//! prometheus.yml   scrapes all members, agents and etcd servers
//! deploy, install  the scripts that install the folders below
//! members/HOST/    certificates, rmd.toml, and etcd.env if the machine runs etcd
//! clients/NAME/    a certificate, and agent.env if the machine runs an agent
//! retired/HOST/    the files of a member that was replaced
//! admin/           the administrator's certificate, and the variables for rmctl
//! ```
//!
//! The paths in the settings are those that `install.sh` and the systemd units use. Each role has
//! its own prefix for identities, so a client cannot obtain the permissions of another role.

use serde::{Deserialize, Serialize};

use super::certificates::{AuthorityKind, CertificateIssuer, CertificateSubject};
use super::directory::{EXECUTABLE, PUBLIC, SetupDirectory, unusable};
use crate::args::SetupHost;
use crate::io::exit::Failure;

pub(super) const RMD_PORT: u16 = 7600;
const MONITORING_PORT: u16 = 7681;
pub(super) const ETCD_CLIENT_PORT: u16 = 2379;
const ETCD_PEER_PORT: u16 = 2380;
const ETCD_METRICS_PORT: u16 = 2381;

const RULES: &str = r#"# The access rules of all members. After a change, run the script `deploy`.

[[allow]]
who = ["rm://member/*"]
what = ["member", "write", "inspect"]

[[allow]]
who = ["rm://admin"]
what = ["write", "inspect", "operate"]

# Clients can use every lock. To restrict them, add a line such as: names = ["volumes/"]
[[allow]]
who = ["rm://client/*"]
what = ["write"]

[[allow]]
who = ["rm://client/*"]
what = ["inspect"]
"#;

/// A cluster on plain machines.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct Machines {
    /// The first members, which also run etcd, in sorted order.
    pub(super) etcd: Vec<SetupHost>,
}

/// The way in which a client's programs reach the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientKind {
    Agent,
    Direct,
}

impl Machines {
    /// Writes the files of the first members and the administrator, and renews the certificates of
    /// all further members and clients.
    pub(super) fn write_all(&self, issuer: &mut CertificateIssuer<'_>) -> Result<(), Failure> {
        let directory = issuer.directory;
        for host in self.members(directory)? {
            self.add_member(&host, issuer)?;
        }
        let admin = CertificateSubject::without_hosts("rm://admin".into());
        issuer.issue("admin", "admin", admin)?;
        self.write_variables(directory, "admin", "admin")?;
        // This keeps the settings of existing agents.
        self.add_clients(&directory.hosts("clients")?, ClientKind::Direct, issuer)
    }

    pub(super) fn add_member(
        &self,
        host: &SetupHost,
        issuer: &mut CertificateIssuer<'_>,
    ) -> Result<(), Failure> {
        let (directory, folder) = (issuer.directory, format!("members/{host}"));
        if has_agent(directory, host) {
            let error = format!("{host} runs an agent, so it cannot also run a member");
            return Err(Failure::usage(error).hint("specify another machine"));
        }
        let runs_etcd = self.etcd.contains(host);
        let subject = |authority, is_server: bool| CertificateSubject {
            authority,
            identity: format!("rm://member/{host}"),
            hosts: Vec::from_iter(is_server.then(|| host.clone())),
        };
        issuer.issue(&folder, "rmd", subject(AuthorityKind::Rm, true))?;
        issuer.issue(&folder, "etcd", subject(AuthorityKind::Etcd, runs_etcd))?;
        if runs_etcd {
            let settings = self.etcd_settings(host, issuer.fingerprint(AuthorityKind::Etcd));
            directory.write_once(&format!("{folder}/etcd.env"), &settings, PUBLIC)?;
        }
        write_owner(issuer, &folder)?;
        let settings = self.lease_line(directory) + &self.member_settings(host);
        directory.write_once(&format!("{folder}/rmd.toml"), &settings, PUBLIC)
    }

    /// Returns the line with which the first members set their lease, or an empty string. A member
    /// with another lease could not join.
    fn lease_line(&self, directory: &SetupDirectory) -> String {
        let read = |host| directory.read(&format!("members/{host}/rmd.toml")).ok();
        let settings = self.etcd.iter().find_map(read).unwrap_or_default();

        let sets_lease = |line: &&str| line.split('=').next().map(str::trim) == Some("lease");
        let line = settings.lines().find(sets_lease);
        line.map_or_else(String::new, |line| format!("{line}\n"))
    }

    pub(super) fn add_clients(
        &self,
        names: &[SetupHost],
        kind: ClientKind,
        issuer: &mut CertificateIssuer<'_>,
    ) -> Result<(), Failure> {
        let directory = issuer.directory;
        let members = self.members(directory)?;
        if kind == ClientKind::Agent
            && let Some(name) = names.iter().find(|name| members.contains(name))
        {
            let error = format!("{name} runs a member, so it cannot also run an agent");
            return Err(Failure::usage(error)
                .hint("add --no-agent, and let its programs connect to the members directly"));
        }
        for name in names {
            let folder = format!("clients/{name}");
            issuer.issue(&folder, "client", CertificateSubject::client(name))?;
            self.write_variables(directory, &folder, "client")?;
            if kind == ClientKind::Agent {
                write_owner(issuer, &folder)?;
                let settings = self.agent_settings(name);
                directory.write_once(&format!("{folder}/agent.env"), &settings, PUBLIC)?;
            }
        }
        Ok(())
    }

    fn members(&self, directory: &SetupDirectory) -> Result<Vec<SetupHost>, Failure> {
        let mut further = directory.hosts("members")?;
        further.retain(|host| !self.etcd.contains(host));
        Ok([self.etcd.clone(), further].concat())
    }

    /// Returns the comma-separated addresses of `port` on the first members.
    pub(super) fn addresses(&self, port: u16) -> String {
        let addresses: Vec<_> = self.etcd.iter().map(|it| it.with_port(port)).collect();
        addresses.join(",")
    }

    /// Returns the names and addresses of the etcd servers, in etcd's format.
    pub(super) fn etcd_peers(&self) -> String {
        let peer = |host: &SetupHost| {
            let (name, address) = (host.node_name(), host.with_port(ETCD_PEER_PORT));
            format!("{name}=https://{address}")
        };
        self.etcd.iter().map(peer).collect::<Vec<_>>().join(",")
    }

    /// Writes `FOLDER/env`, which makes `rmctl` use the certificate `FOLDER/STEM.pem`.
    fn write_variables(
        &self,
        directory: &SetupDirectory,
        folder: &str,
        stem: &str,
    ) -> Result<(), Failure> {
        let path = directory.path(folder);
        let absolute = path.canonicalize();
        let absolute = absolute.map_err(|error| unusable("resolve", &path, &error))?;
        let absolute = absolute.to_str();
        let absolute = absolute.ok_or_else(|| unusable("use", &path, &"the path is not UTF-8"))?;
        let quoted = absolute.replace('\'', r"'\''");
        let text = format!(
            "# Load this file into a shell with the command `.`, and then run rmctl.\n\
             export RM_ENDPOINTS='{}'\n\
             export RM_TLS_CA='{quoted}/ca.pem'\n\
             export RM_TLS_CERT='{quoted}/{stem}.pem'\n\
             export RM_TLS_KEY='{quoted}/{stem}.key'\n",
            self.addresses(RMD_PORT)
        );
        directory.replace(&format!("{folder}/env"), &text, PUBLIC)
    }

    fn member_settings(&self, host: &SetupHost) -> String {
        format!(
            r#"{HEADER}
name = "{name}"
listen = "{listen}"
advertise = "{advertise}"
coordinator = "etcd={etcd}"
wait-if-empty = true
rules = "/etc/rm/rules.toml"
http-monitoring = "{monitoring}"

[tls]
cert = "/etc/rm/rmd.pem"
key = "/run/credentials/rmd.service/rmd.key"
ca = "/etc/rm/ca.pem"
client-ca = "/etc/rm/ca.pem"

[etcd]
ca = "/etc/rm/etcd-ca.pem"
cert = "/etc/rm/etcd.pem"
key = "/run/credentials/rmd.service/rmd-etcd.key"
"#,
            name = host.node_name(),
            listen = host.wildcard(RMD_PORT),
            advertise = host.with_port(RMD_PORT),
            etcd = self.addresses(ETCD_CLIENT_PORT),
            monitoring = host.wildcard(MONITORING_PORT),
        )
    }

    /// Returns the environment of Debian's `etcd.service`. The data directory differs from the
    /// default, because the package starts a single etcd there when it is installed.
    fn etcd_settings(&self, host: &SetupHost, token: &str) -> String {
        format!(
            "{HEADER}
ETCD_NAME={name}
ETCD_DATA_DIR=/var/lib/etcd/rm
ETCD_AUTO_COMPACTION_RETENTION=1h
ETCD_INITIAL_CLUSTER={peers}
ETCD_INITIAL_CLUSTER_STATE=new
ETCD_INITIAL_CLUSTER_TOKEN=rm-{token}
ETCD_LISTEN_METRICS_URLS=http://{metrics}

ETCD_LISTEN_CLIENT_URLS=https://{listen_client}
ETCD_ADVERTISE_CLIENT_URLS=https://{client}
ETCD_CLIENT_CERT_AUTH=true
ETCD_TRUSTED_CA_FILE=/etc/rm/etcd-ca.pem
ETCD_CERT_FILE=/etc/rm/etcd.pem
ETCD_KEY_FILE=/etc/rm/etcd.key

ETCD_LISTEN_PEER_URLS=https://{listen_peer}
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://{peer}
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_PEER_TRUSTED_CA_FILE=/etc/rm/etcd-ca.pem
ETCD_PEER_CERT_FILE=/etc/rm/etcd.pem
ETCD_PEER_KEY_FILE=/etc/rm/etcd.key
",
            name = host.node_name(),
            peers = self.etcd_peers(),
            metrics = host.wildcard(ETCD_METRICS_PORT),
            listen_client = host.wildcard(ETCD_CLIENT_PORT),
            client = host.with_port(ETCD_CLIENT_PORT),
            listen_peer = host.wildcard(ETCD_PEER_PORT),
            peer = host.with_port(ETCD_PEER_PORT),
        )
    }

    fn agent_settings(&self, host: &SetupHost) -> String {
        format!(
            "{HEADER}
RM_NAME={name}
RM_CREDITOR={members}
RM_HTTP_MONITORING={monitoring}
RM_TLS_CA=/etc/rm/ca.pem
RM_TLS_CERT=/etc/rm/client.pem
RM_TLS_KEY=/run/credentials/rmd-agent.service/rmd.key
",
            name = host.node_name(),
            members = self.addresses(RMD_PORT),
            monitoring = host.wildcard(MONITORING_PORT),
        )
    }
}

const HEADER: &str =
    "# Edit this file in the directory of `rmctl setup`, and then run the script `deploy` there.";

/// Fails if the access rules were lost. The default rules would undo all revocations.
pub(super) fn check_rules(directory: &SetupDirectory) -> Result<(), Failure> {
    // The script is written after the rules.
    if directory.has("deploy") && !directory.has("rules.toml") {
        let path = directory.path("rules.toml");
        let hint = "restore it from a backup, or from /etc/rm/rules.toml on a member";
        return Err(unusable("read", &path, &"the file is missing").hint(hint));
    }
    Ok(())
}

/// Writes the files that belong to no single machine.
pub(super) fn write_shared_files(directory: &SetupDirectory) -> Result<(), Failure> {
    directory.write_once("rules.toml", RULES, PUBLIC)?;
    directory.replace("deploy", include_str!("deploy.sh"), EXECUTABLE)?;
    directory.replace("install", include_str!("install.sh"), EXECUTABLE)?;

    let members = directory.hosts("members")?;
    let mut etcd = members.clone();
    etcd.retain(|host| directory.has(&format!("members/{host}/etcd.env")));
    let mut agents = directory.hosts("clients")?;
    agents.retain(|host| has_agent(directory, host));
    let targets = |hosts: &[SetupHost], port| -> Vec<_> {
        hosts.iter().map(|host| host.with_port(port)).collect()
    };
    let text = format!(
        "# `rmctl setup` rewrites this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [/usr/share/rmd/alerts.yml]
scrape_configs:
  - job_name: rmd
    static_configs:
      - targets: {:?}
  - job_name: etcd
    static_configs:
      - targets: {:?}
",
        targets(&[members, agents].concat(), MONITORING_PORT),
        targets(&etcd, ETCD_METRICS_PORT),
    );
    directory.replace("prometheus.yml", &text, PUBLIC)
}

pub(super) fn has_agent(directory: &SetupDirectory, host: &SetupHost) -> bool {
    directory.has(&format!("clients/{host}/agent.env"))
}

/// Writes the line by which `install.sh` recognizes a machine of another cluster or role.
fn write_owner(issuer: &CertificateIssuer<'_>, folder: &str) -> Result<(), Failure> {
    let (directory, cluster) = (issuer.directory, issuer.fingerprint(AuthorityKind::Rm));
    let text = format!("{folder} of the cluster {cluster}\n");
    directory.replace(&format!("{folder}/setup-id"), &text, PUBLIC)
}
