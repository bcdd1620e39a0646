//! Compares the recommended deployment, three members with TLS, with three etcd servers and Redis.
//!
//! Every connection over TCP uses TLS with client certificates, including those between servers.
//! The members use the etcd servers that are also measured, as in the recommended deployment.
//! Clients take turns in choosing an etcd server or one of two agents. A handover between clients 0
//! and 1 therefore passes through both agents, as it would between two hosts.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rm_bench::stats::median;
use rm_bench::table::{print_header, row};
use rm_net::{TlsConfig, TlsFiles};
use rm_test_support::pki::SelfSigned;
use tempfile::TempDir;

use crate::clients::{Clients, connect};
use crate::etcd::EtcdExclusive;
use crate::machine::Machine;
use crate::ours::{self, Ours};
use crate::peer::failed;
use crate::redis::{Redis, RedisExclusive};
use crate::results::time;
use crate::server::{Data, Product, Server, free_port};
use crate::workload::{Round, Workload};

/// Number of clients of each service.
const CLIENTS: usize = 64;
const MEMBERS: usize = 3;
const AGENTS: usize = 2;

/// The titles of rm's two rows.
const DIRECT: &str = "ours, direct";
const THROUGH_AGENTS: &str = "ours, through agents";

/// How long the servers may take to accept the first client.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A time within which rm's clients return the credit that they have used only once.
///
/// The throughput is measured for this long, so that it includes such returns. A pause of this
/// length follows, so that the last returns do not slow down the next service.
const CACHE_DRAIN_TIME: Duration = Duration::from_secs(5);

/// One certificate, which identifies every process and is its own CA.
#[derive(Debug)]
pub(crate) struct Credentials {
    pub(crate) certificate: String,
    pub(crate) key: String,
    dir: TempDir,
}

impl Credentials {
    fn new() -> Result<Self, String> {
        let issued = SelfSigned::new(&["127.0.0.1"], Some("benchmark"));
        let credentials = Self {
            certificate: issued.pem,
            key: issued.key,
            dir: tempfile::tempdir().map_err(failed("cannot create a directory"))?,
        };

        fs::write(credentials.certificate_file(), &credentials.certificate)
            .and_then(|()| fs::write(credentials.key_file(), &credentials.key))
            .map_err(failed("cannot write the certificate"))?;
        Ok(credentials)
    }

    fn certificate_file(&self) -> PathBuf {
        self.dir.path().join("cert.pem")
    }

    fn key_file(&self) -> PathBuf {
        self.dir.path().join("key.pem")
    }

    /// Splits `template` into arguments, and fills in the paths `CERT`, `KEY` and `DIR`.
    fn arguments(&self, template: &str, dir: &Path) -> Vec<OsString> {
        let argument = |word| match word {
            "CERT" => self.certificate_file().into(),
            "KEY" => self.key_file().into(),
            "DIR" => dir.into(),
            _ => word.into(),
        };
        template.split_whitespace().map(argument).collect()
    }

    fn client_config(&self) -> Result<TlsConfig, String> {
        let files = TlsFiles::default()
            .identity(self.certificate_file(), self.key_file())
            .ca(self.certificate_file());
        TlsConfig::load(files).map_err(failed("cannot load the certificate"))
    }
}

/// The running servers, which are stopped on drop.
struct Deployment {
    agents: Vec<Server>,
    members: Vec<Server>,
    etcd: Vec<Server>,
    redis: Server,
    credentials: Credentials,
}

impl Deployment {
    fn start() -> Result<Self, String> {
        let credentials = Credentials::new()?;
        let spawn = |product, port, template: String| {
            let arguments = |dir: &Path| credentials.arguments(&template, dir);
            Server::spawn_with(product, Data::Disk, port, arguments)
        };

        let peer_ports = ports(MEMBERS)?;
        let etcd = ports(MEMBERS)?.into_iter().enumerate();
        let etcd = etcd.map(|(index, port)| {
            spawn(Product::Etcd, port, etcd_template(index, port, &peer_ports))
        });
        let etcd: Vec<_> = etcd.collect::<Result<_, _>>()?;

        let members = ports(MEMBERS)?.into_iter();
        let members = members.map(|port| spawn(Product::Rmd, port, member_template(port, &etcd)));
        let members: Vec<_> = members.collect::<Result<_, _>>()?;

        // An agent has no port, so its number only names it.
        let agents = (0..AGENTS as u16).map(|number| {
            let template = agent_template(&agent_address(&credentials, number), number, &members);
            spawn(Product::Rmd, number, template)
        });
        let agents = agents.collect::<Result<_, _>>()?;

        let port = free_port()?;
        let template = format!(
            "--bind 127.0.0.1 --port 0 --tls-port {port} --dir DIR \
             --tls-cert-file CERT --tls-key-file KEY --tls-ca-cert-file CERT"
        );
        Ok(Self {
            redis: spawn(Product::Redis, port, template)?,
            agents,
            members,
            etcd,
            credentials,
        })
    }

    /// Connects the clients of each service, and returns them with the service's title.
    async fn connect(&self) -> Result<Vec<(&'static str, Box<dyn Clients>)>, String> {
        let tls = &self.credentials;
        let clients = AtomicUsize::new(0);
        let next_of = |servers: usize| clients.fetch_add(1, Ordering::Relaxed) % servers;

        // Wait for the whole cluster, so that no lock moves during the measurement.
        let config = tls.client_config()?;
        let direct = || ours::builder(&self.members[0].address()).tls(config.clone());
        retry(async || match Ours::of(direct()).await?.members() {
            MEMBERS => Ok(()),
            members => Err(format!("only {members} members have joined the cluster")),
        })
        .await?;

        let direct = connect(CLIENTS, || Ours::of(direct()));
        let through_agent = connect(CLIENTS, async || {
            let agent = &self.agents[next_of(AGENTS)];
            Ours::connect(&agent_address(tls, agent.port())).await
        });
        let etcd = connect(CLIENTS, async || {
            let address = self.etcd[next_of(MEMBERS)].address();
            retry(|| EtcdExclusive::with_tls(&address, tls)).await
        });
        let port = self.redis.port();
        let set_nx = connect(CLIENTS, || retry(|| RedisExclusive::with_tls(port, tls)));
        let scripts = connect(CLIENTS, || Redis::with_tls(port, tls));

        Ok(vec![
            (DIRECT, direct.await?),
            (THROUGH_AGENTS, through_agent.await?),
            ("etcd mutex", etcd.await?),
            ("Redis SET NX", set_nx.await?),
            ("Redis", scripts.await?),
        ])
    }
}

fn ports(count: usize) -> Result<Vec<u16>, String> {
    (0..count).map(|_| free_port()).collect()
}

fn etcd_template(index: usize, port: u16, peer_ports: &[u16]) -> String {
    let url = |port: u16| format!("https://127.0.0.1:{port}");
    let peers = peer_ports
        .iter()
        .map(|&port| format!("e{port}={}", url(port)));
    let peers = peers.collect::<Vec<_>>().join(",");

    let name = peer_ports[index];
    let client = url(port);
    let peer = url(name);
    format!(
        "--name e{name} --data-dir DIR --log-level error --initial-cluster {peers} \
         --listen-client-urls {client} --advertise-client-urls {client} \
         --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
         --cert-file CERT --key-file KEY --trusted-ca-file CERT --client-cert-auth \
         --peer-cert-file CERT --peer-key-file KEY --peer-trusted-ca-file CERT \
         --peer-client-cert-auth"
    )
}

fn member_template(port: u16, etcd: &[Server]) -> String {
    format!(
        "--name member-{port} --listen 127.0.0.1:{port} --data-dir DIR --log off \
         --tls-cert CERT --tls-key KEY --tls-ca CERT --tls-client-ca CERT \
         --coordinator etcd={} --etcd-ca CERT --etcd-cert CERT --etcd-key KEY",
        addresses(etcd)
    )
}

fn agent_template(socket: &str, number: u16, members: &[Server]) -> String {
    format!(
        "--agent --name agent-{number} --listen {socket} --creditor {} --log off \
         --tls-cert CERT --tls-key KEY --tls-ca CERT",
        addresses(members)
    )
}

fn agent_address(credentials: &Credentials, number: u16) -> String {
    format!("unix:{}/agent-{number}", credentials.dir.path().display())
}

fn addresses(servers: &[Server]) -> String {
    let addresses: Vec<_> = servers.iter().map(Server::address).collect();
    addresses.join(",")
}

/// Calls `connect` until the server has started.
async fn retry<P>(connect: impl AsyncFn() -> Result<P, String>) -> Result<P, String> {
    let began = Instant::now();
    loop {
        match connect().await {
            Err(_) if began.elapsed() < START_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// The figures of one service in each round, in nanoseconds per operation.
#[derive(Default)]
struct ServiceTimes {
    first_use: Vec<f64>,
    handover: Vec<f64>,
    all_clients: Vec<f64>,
}

/// Measures each service in turn, and prints the medians of `rounds` rounds. `round` returns the
/// parameters of the round with a given number.
pub(crate) async fn run(rounds: u32, round: impl Fn(u64) -> Round) -> Result<(), String> {
    let mut machine = Machine::inspect()?;
    let deployment = Deployment::start()?;
    let services = deployment.connect().await?;

    // Both kinds of rm client use one cluster, so each service gets its own round numbers, which
    // are part of the lock names. The first round is a warm-up.
    let mut numbers = 0..;
    let mut times: Vec<ServiceTimes> = services.iter().map(|_| ServiceTimes::default()).collect();
    for repetition in 0..=rounds {
        for ((title, clients), times) in services.iter().zip(&mut times) {
            let round = round(numbers.next().unwrap_or_default());
            let first_use = clients.run(Workload::FirstUse, round).await;
            let handover = clients.run(Workload::PingPong, round).await;

            let long_round = Round {
                duration: round.duration.max(CACHE_DRAIN_TIME),
                ..round
            };
            let all_clients = clients.first_use_by_all(long_round).await;
            if [DIRECT, THROUGH_AGENTS].contains(title) {
                tokio::time::sleep(CACHE_DRAIN_TIME).await;
            }

            if repetition > 0 {
                times
                    .first_use
                    .push(first_use.map_err(failed(title))?.nanos);
                times.handover.push(handover.map_err(failed(title))?.nanos);
                times
                    .all_clients
                    .push(all_clients.map_err(failed(title))?.nanos);
            }
        }
    }

    machine.recheck()?;
    let etcd = deployment.etcd[0].version()?;
    println!(
        "{machine}\netcd {etcd}, Redis {}\n",
        deployment.redis.version()?
    );
    print_header("| Service | First use | Handover | First uses per second, 64 clients |");
    for ((title, _), times) in services.iter().zip(times) {
        let rate = format!("{:.0}", 1e9 / median(times.all_clients));
        let cells = [
            time(median(times.first_use)),
            time(median(times.handover)),
            rate,
        ];
        println!("{}", row(title, cells));
    }
    Ok(())
}
