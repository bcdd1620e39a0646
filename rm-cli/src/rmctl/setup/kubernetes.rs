//! The Secrets for the Helm chart, in the format that cert-manager writes. No Secret contains the
//! key of a CA.

use std::fmt::{self, Write as _};

use serde::{Deserialize, Serialize};

use super::certificates::{AuthorityKind, CertificateIssuer, CertificateSubject, IssuedFiles};
use super::directory::PRIVATE;
use crate::args::SetupHost;
use crate::io::exit::Failure;

/// The number of pods in the chart's `StatefulSet`.
const PODS: usize = 3;

/// An installation of the chart.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct HelmRelease {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) cluster_domain: String,
}

impl HelmRelease {
    /// Writes `secrets.yaml`, and renews the Secrets of further clients.
    pub(super) fn write_all(&self, issuer: &mut CertificateIssuer<'_>) -> Result<(), Failure> {
        let server = |authority, hosts: Vec<SetupHost>| CertificateSubject {
            authority,
            identity: hosts[0].to_string(),
            hosts,
        };
        let client = |identity: &str| CertificateSubject::without_hosts(identity.into());
        let mut etcd_hosts = self.hosts();
        etcd_hosts.push(SetupHost::Name("localhost".into()));
        etcd_hosts.push(SetupHost::Address([127, 0, 0, 1].into()));
        let mut secrets = Vec::new();
        for (role, subject) in [
            ("member", server(AuthorityKind::Rm, self.hosts())),
            ("etcd", server(AuthorityKind::Etcd, etcd_hosts)),
            ("client", client("client")),
            ("admin", client("admin")),
        ] {
            let files = issuer.issue(role, role, subject)?;
            let name = format!("{}-{role}-tls", self.name);
            secrets.push(secret(&name, Some(&self.namespace), &files));
        }
        let directory = issuer.directory;
        directory.replace("secrets.yaml", &secrets.join("---\n"), PRIVATE)?;
        self.add_clients(&directory.hosts("clients")?, issuer)
    }

    /// Writes a Secret for each client. It names no namespace, because applications can run in any.
    pub(super) fn add_clients(
        &self,
        names: &[SetupHost],
        issuer: &mut CertificateIssuer<'_>,
    ) -> Result<(), Failure> {
        if let Some(address) = names.iter().find(|it| matches!(it, SetupHost::Address(_))) {
            let error = format!("cannot name a Secret after the address {address}");
            return Err(Failure::usage(error).hint("specify the application's name"));
        }
        for name in names {
            let folder = format!("clients/{name}");
            let files = issuer.issue(&folder, "client", CertificateSubject::client(name))?;
            let text = secret(&format!("{}-client-{name}-tls", self.name), None, &files);
            let file = format!("{folder}/secret.yaml");
            issuer.directory.replace(&file, &text, PRIVATE)?;
        }
        Ok(())
    }

    /// Returns the names of the pods and of their Service. The first is the members' identity.
    fn hosts(&self) -> Vec<SetupHost> {
        let service = format!("{}.{}.svc", self.name, self.namespace);
        let pods = (0..PODS).map(|ordinal| format!("{}-{ordinal}.{service}", self.name));
        let short: Vec<_> = pods.chain([service.clone()]).collect();
        let long = short
            .iter()
            .map(|it| format!("{it}.{}", self.cluster_domain));
        let all = short.iter().cloned().chain(long);
        all.map(SetupHost::Name).collect()
    }
}

impl fmt::Display for HelmRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the Helm release {} in the namespace {} of {}",
            self.name, self.namespace, self.cluster_domain
        )
    }
}

fn secret(name: &str, namespace: Option<&str>, files: &IssuedFiles) -> String {
    let mut text = format!("apiVersion: v1\nkind: Secret\nmetadata:\n  name: {name}\n");
    if let Some(namespace) = namespace {
        let _ = writeln!(text, "  namespace: \"{namespace}\"");
    }
    text.push_str("type: kubernetes.io/tls\nstringData:\n");
    for (key, pem) in [
        ("ca.crt", &files.ca),
        ("tls.crt", &files.certificate),
        ("tls.key", &files.key),
    ] {
        let _ = writeln!(text, "  {key}: |");
        for line in pem.lines() {
            let _ = writeln!(text, "    {line}");
        }
    }
    text
}
