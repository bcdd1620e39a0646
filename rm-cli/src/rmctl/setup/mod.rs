//! `rmctl setup`: writes the certificates and settings of a cluster to a directory.
//!
//! ```text
//! directory     the files
//! record        the deployment that they belong to
//! certificates  keys, the two CAs and the certificates that they issue
//! machines      the files for plain machines
//! replacement   the retirement of a member
//! kubernetes    the Secrets for the Helm chart
//! deploy.sh     copies each machine's files to it over SSH
//! install.sh    installs those files on the machine, and starts its services
//! ```
//!
//! Keys, CA certificates, settings and access rules are written once. All other files are derived
//! from them and are written again by each run. Repeating a command therefore completes an
//! interrupted run and renews the certificates. Servers reload a renewed certificate without a
//! restart, because its key is unchanged.

use std::net::IpAddr;
use std::path::Path;

use crate::args::{SetupArgs, SetupCommand, SetupHost};
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;

mod certificates;
mod directory;
mod kubernetes;
mod machines;
mod record;
mod replacement;

use self::certificates::CertificateIssuer;
pub(crate) use self::certificates::IssuedLine;
use self::directory::SetupDirectory;
use self::kubernetes::HelmRelease;
use self::machines::{ClientKind, Machines};
use self::record::{Deployment, SetupRecord};

pub(crate) fn run(args: &SetupArgs, output: Output) -> Result<Exit, Failure> {
    let directory = match &args.command {
        SetupCommand::Cluster { dir, hosts } => {
            SetupDirectory::create(dir, &plan_machines(hosts, output)?)?
        }
        SetupCommand::Kubernetes {
            dir,
            release,
            namespace,
            cluster_domain,
        } => {
            let release = HelmRelease {
                name: release.clone(),
                namespace: namespace.clone(),
                cluster_domain: cluster_domain.clone(),
            };
            SetupDirectory::create(dir, &Deployment::Kubernetes(release))?
        }
        SetupCommand::Client { dir, .. }
        | SetupCommand::Member { dir, .. }
        | SetupCommand::Renew { dir } => SetupDirectory::open(dir)?,
    };
    let SetupRecord {
        deployment,
        authorities,
    } = directory.record()?;
    let mut issuer = CertificateIssuer::load(&directory, &authorities, args.days)?;
    match &deployment {
        Deployment::Machines(machines) => write_machines(machines, &args.command, &mut issuer)?,
        Deployment::Kubernetes(release) => write_secrets(release, &args.command, &mut issuer)?,
    }
    for line in &issuer.issued {
        output.print(line, || {
            let (file, identity, expires) = (&line.file, &line.identity, &line.expires);
            format!("{file}: {identity}, valid until {expires}")
        })?;
    }
    let next = next_step(&deployment, &args.command, directory.root());
    output.notice(&next);
    Ok(Exit::OK)
}

fn plan_machines(hosts: &[SetupHost], output: Output) -> Result<Deployment, Failure> {
    let mut etcd = hosts.to_vec();
    etcd.sort();
    if let Some(pair) = etcd.windows(2).find(|pair| pair[0] == pair[1]) {
        let error = format!("the host {} is listed twice", pair[0]);
        return Err(Failure::usage(error).hint("list each machine once"));
    }
    // etcd checks that a peer connects from an address in its certificate.
    let has = |is_kind: fn(&IpAddr) -> bool| {
        etcd.iter()
            .any(|host| matches!(host, SetupHost::Address(address) if is_kind(address)))
    };
    if has(IpAddr::is_ipv4) && has(IpAddr::is_ipv6) {
        let error = "etcd cannot connect machines with IPv4 addresses to ones with IPv6 addresses";
        return Err(Failure::usage(error).hint("use one kind of address"));
    }
    if etcd.len() < 3 {
        let text = "a cluster of fewer than three machines stops when any one of them fails";
        output.notice(text);
    }
    Ok(Deployment::Machines(Machines { etcd }))
}

fn write_machines(
    machines: &Machines,
    command: &SetupCommand,
    issuer: &mut CertificateIssuer<'_>,
) -> Result<(), Failure> {
    machines::check_rules(issuer.directory)?;
    match command {
        SetupCommand::Client {
            names, no_agent, ..
        } => {
            let kind = if *no_agent {
                ClientKind::Direct
            } else {
                ClientKind::Agent
            };
            machines.add_clients(names, kind, issuer)?;
        }
        SetupCommand::Member { host, replace, .. } => match replace {
            Some(old) => machines.replace_member(old, host, issuer)?,
            None => machines.add_member(host, issuer)?,
        },
        SetupCommand::Cluster { .. }
        | SetupCommand::Kubernetes { .. }
        | SetupCommand::Renew { .. } => machines.write_all(issuer)?,
    }
    machines::write_shared_files(issuer.directory)
}

fn write_secrets(
    release: &HelmRelease,
    command: &SetupCommand,
    issuer: &mut CertificateIssuer<'_>,
) -> Result<(), Failure> {
    match command {
        SetupCommand::Client { names, .. } => release.add_clients(names, issuer),
        SetupCommand::Member { .. } => {
            let error = "cannot add a machine to a cluster that runs on Kubernetes";
            Err(Failure::usage(error).hint("specify a directory that 'rmctl setup cluster' wrote"))
        }
        SetupCommand::Cluster { .. }
        | SetupCommand::Kubernetes { .. }
        | SetupCommand::Renew { .. } => release.write_all(issuer),
    }
}

fn next_step(deployment: &Deployment, command: &SetupCommand, root: &Path) -> String {
    let root = root.display();
    match (deployment, command) {
        (Deployment::Machines(_), SetupCommand::Client { no_agent: true, .. }) => {
            format!("give each service its folder in {root}/clients")
        }
        (Deployment::Machines(_), SetupCommand::Renew { .. }) => {
            format!("install the certificates with '{root}/deploy'")
        }
        (Deployment::Machines(_), _) => {
            format!("install the files with '{root}/deploy --package rmd_VERSION.deb'")
        }
        (Deployment::Kubernetes(_), SetupCommand::Client { .. }) => format!(
            "store each Secret with 'kubectl apply -n NAMESPACE -f {root}/clients/NAME/secret.yaml'"
        ),
        (Deployment::Kubernetes(_), _) => {
            format!("store the Secrets with 'kubectl apply -f {root}/secrets.yaml'")
        }
    }
}
