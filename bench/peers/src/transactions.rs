//! `cargo xtask bench transactions`: measures durable, atomic updates of two values in `rmd`,
//! PostgreSQL and etcd.
//!
//! **One server.** `rmd` runs a transaction on two objects at one object server. PostgreSQL runs
//! one statement that updates two rows. etcd runs a transaction with two puts.
//!
//! **Two servers.** `rmd` runs a transaction on one object at each of two object servers. For
//! PostgreSQL, the client sends an update and `PREPARE TRANSACTION` in one message to both servers
//! concurrently, and then sends `COMMIT PREPARED` to both. A real application would also have to
//! log its commit decision, which this benchmark omits.
//!
//! Each client has its own connections and values, so there is no lock contention. The systems
//! alternate round by round, so that background CPU and disk load affects them equally.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rm_bench::stats::median;
use rm_bench::table;
use rm_net::Client;
use rm_net::objects::Object;
use tokio::task::JoinSet;
use tokio_postgres::Statement;

use crate::etcd::EtcdPairs;
use crate::machine::Machine;
use crate::peer::failed;
use crate::postgres;
use crate::results::time;
use crate::server::{Data, Product, Server};

/// Number of concurrent clients in the throughput measurement.
const CLIENTS: usize = 64;

/// A service, and the number of its servers over which the two updated values are spread. The
/// variants are in the order of the result table's rows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Way {
    Ours,
    Postgres,
    Etcd,
    OursAtTwo,
    PostgresAtTwo,
}

impl Way {
    const ALL: [Self; 5] = [
        Self::Ours,
        Self::Postgres,
        Self::Etcd,
        Self::OursAtTwo,
        Self::PostgresAtTwo,
    ];

    const fn title(self) -> &'static str {
        match self {
            Self::Ours => "one server: rmd",
            Self::Postgres => "one server: PostgreSQL",
            Self::Etcd => "one server: etcd",
            Self::OursAtTwo => "two servers: rmd",
            Self::PostgresAtTwo => "two servers: PostgreSQL",
        }
    }

    const fn product(self) -> Product {
        match self {
            Self::Ours | Self::OursAtTwo => Product::Rmd,
            Self::Postgres | Self::PostgresAtTwo => Product::Postgres,
            Self::Etcd => Product::Etcd,
        }
    }

    const fn servers(self) -> usize {
        match self {
            Self::Ours | Self::Postgres | Self::Etcd => 1,
            Self::OursAtTwo | Self::PostgresAtTwo => 2,
        }
    }

    /// Starts the servers and connects all clients.
    async fn enter(self) -> Result<Contestant, String> {
        let mut servers = Vec::new();
        for _ in 0..self.servers() {
            let known = servers.iter().map(|server: &Server| {
                format!("--object-servers={}={}", server.name(), server.address())
            });
            let known: Vec<_> = known.collect();
            let mut more = match self.product() {
                Product::Rmd => vec!["--objects"],
                Product::Postgres => vec!["-c", "max_prepared_transactions=128"],
                _ => Vec::new(),
            };
            if self.product() == Product::Rmd {
                more.extend(known.iter().map(String::as_str));
            }
            // PostgreSQL listens on its port before it accepts logins.
            let ready = async |server: &Server| match self.product() {
                Product::Postgres => postgres::open(server.port()).await.map(drop),
                _ => Ok(()),
            };
            let (server, ()) = Server::start(self.product(), Data::Disk, &more, ready).await?;
            servers.push(server);
        }
        let mut writers = Vec::new();
        for number in 0..CLIENTS {
            writers.push(Arc::new(self.connect(&servers, number).await?));
        }
        Ok(Contestant {
            way: self,
            writers,
            waits: Vec::new(),
            rates: Vec::new(),
            _servers: servers,
        })
    }

    async fn connect(self, servers: &[Server], number: usize) -> Result<Writer, String> {
        match self.product() {
            Product::Rmd => Ours::connect(servers, number).await.map(Writer::Ours),
            Product::Postgres if self.servers() == 1 => {
                let rows = Rows::connect(&servers[0], number).await;
                rows.map(Writer::Postgres)
            }
            Product::Postgres => {
                let [first, second] = [&servers[0], &servers[1]];
                let both = [
                    Rows::connect(first, number).await?,
                    Rows::connect(second, number).await?,
                ];
                Ok(Writer::PostgresAtTwo(both))
            }
            _ => {
                let client = EtcdPairs::connect(&servers[0].address()).await?;
                let keys = [0, 1].map(|key| format!("{number}/{key}").into());
                Ok(Writer::Etcd(client, keys))
            }
        }
    }
}

/// A benchmarked configuration with its servers, clients and measurements.
struct Contestant {
    way: Way,
    writers: Vec<Arc<Writer>>,
    /// Latencies with a single client, in nanoseconds.
    waits: Vec<f64>,
    /// Throughput with all clients, in transactions per second.
    rates: Vec<f64>,
    _servers: Vec<Server>,
}

impl Contestant {
    /// Runs one round, first with a single client and then with all clients.
    async fn round(&mut self, duration: Duration) -> Result<(), String> {
        let title = self.way.title();
        let told = |why: String| format!("{title}: {why}");
        let waits = work(&self.writers[0], duration).await.map_err(told)?;
        self.waits.extend(waits);
        let began = Instant::now();
        let mut working = JoinSet::new();
        for writer in &self.writers {
            let writer = Arc::clone(writer);
            working.spawn(async move { work(&writer, duration).await });
        }
        let mut done = 0;
        for waits in working.join_all().await {
            done += waits.map_err(told)?.len();
        }
        self.rates.push(done as f64 / began.elapsed().as_secs_f64());
        Ok(())
    }
}

/// Writes in a loop for the given duration. Returns the latency of each write in nanoseconds.
async fn work(writer: &Writer, duration: Duration) -> Result<Vec<f64>, String> {
    let began = Instant::now();
    let mut waits = Vec::new();
    while began.elapsed() < duration {
        let start = Instant::now();
        writer.write(waits.len()).await?;
        waits.push(start.elapsed().as_nanos() as f64);
    }
    Ok(waits)
}

/// A client and the two values that it updates.
enum Writer {
    Ours(Ours),
    Postgres(Rows),
    PostgresAtTwo([Rows; 2]),
    Etcd(EtcdPairs, [Bytes; 2]),
}

impl Writer {
    /// Updates both values atomically.
    async fn write(&self, number: usize) -> Result<(), String> {
        match self {
            Self::Ours(ours) => {
                let value = number.to_string();
                let change = ours.client.transaction();
                let change = change
                    .put(&ours.objects[0], &value)
                    .put(&ours.objects[1], &value);
                change.await.map(drop).map_err(failed("rmd"))
            }
            Self::Postgres(rows) => rows.update(number).await,
            Self::PostgresAtTwo([first, second]) => {
                tokio::try_join!(first.prepare(number), second.prepare(number))?;
                tokio::try_join!(first.commit(), second.commit())?;
                Ok(())
            }
            Self::Etcd(client, keys) => client.put(keys, &number.to_string().into()).await,
        }
    }
}

/// A client of one or two object servers.
struct Ours {
    client: Client,
    objects: [Object; 2],
}

impl Ours {
    async fn connect(servers: &[Server], number: usize) -> Result<Self, String> {
        // Only the last server knows the other's address, so the last one coordinates the
        // transaction.
        let [first, .., last] = servers else {
            return Self::connect_to([&servers[0]; 2], number).await;
        };
        Self::connect_to([last, first], number).await
    }

    /// Connects a client with one value on each of `servers`. The first server coordinates the
    /// transactions.
    async fn connect_to(servers: [&Server; 2], number: usize) -> Result<Self, String> {
        let client = crate::ours::builder(&servers[0].address()).await;
        let object = |place: usize| {
            let name = format!("{}:{number}/{place}", servers[place].name());
            name.parse::<Object>().map_err(failed("rmd"))
        };
        Ok(Self {
            client: client.map_err(failed("rmd"))?,
            objects: [object(0)?, object(1)?],
        })
    }
}

/// A PostgreSQL session with its own two-row table.
struct Rows {
    client: tokio_postgres::Client,
    update: Statement,
    number: usize,
}

impl Rows {
    async fn connect(server: &Server, number: usize) -> Result<Self, String> {
        let client = postgres::open(server.port()).await?;
        let table = format!(
            "CREATE TABLE t{number} (key int PRIMARY KEY, value text); INSERT INTO t{number} VALUES (0, ''), (1, '')"
        );
        client
            .batch_execute(&table)
            .await
            .map_err(failed("postgres"))?;
        let update = client
            .prepare(&format!("UPDATE t{number} SET value = $1"))
            .await;
        Ok(Self {
            client,
            update: update.map_err(failed("postgres"))?,
            number,
        })
    }

    async fn update(&self, value: usize) -> Result<(), String> {
        let done = self
            .client
            .execute(&self.update, &[&value.to_string()])
            .await;
        done.map(drop).map_err(failed("postgres"))
    }

    async fn prepare(&self, value: usize) -> Result<(), String> {
        let number = self.number;
        let words = format!(
            "BEGIN; UPDATE t{number} SET value = '{value}' WHERE key = 0; PREPARE TRANSACTION 't{number}'"
        );
        let done = self.client.batch_execute(&words).await;
        done.map_err(failed("postgres"))
    }

    async fn commit(&self) -> Result<(), String> {
        let words = format!("COMMIT PREPARED 't{}'", self.number);
        let done = self.client.batch_execute(&words).await;
        done.map_err(failed("postgres"))
    }
}

/// Measures all installed systems and prints the table.
pub(crate) async fn run(seconds: f64, rounds: u32) -> Result<(), String> {
    let mut machine = Machine::inspect()?;
    let mut contestants = Vec::new();
    for way in Way::ALL {
        let product = way.product();
        if !product.is_installed() {
            eprintln!("not installed: {}", product.install());
            continue;
        }
        eprintln!("starting {}", way.title());
        let contestant = way.enter().await;
        contestants.push(contestant.map_err(|why| format!("{}: {why}", way.title()))?);
    }
    // Split the time evenly between one client and all clients. The first round is a warm-up.
    let duration = Duration::from_secs_f64(seconds / f64::from(rounds) / 2.0);
    for round in 0..=rounds {
        for contestant in &mut contestants {
            contestant.round(duration).await?;
            if round == 0 {
                contestant.waits.clear();
                contestant.rates.clear();
            }
        }
    }
    machine.recheck()?;
    println!("{machine}\n");
    table::print_header(&format!(
        "| | one client | {CLIENTS} clients | × one client |"
    ));
    let figures: Vec<_> = contestants.iter().map(Figures::of).collect();
    figures
        .iter()
        .for_each(|figures| println!("{}", figures.line()));
    println!();
    let wait = |way: Way| figures.iter().find(|it| it.way == way).map(|it| it.wait);
    let others = [Way::Postgres, Way::Etcd].into_iter().filter_map(wait);
    if let (Some(ours), Some(fastest)) = (wait(Way::Ours), others.reduce(f64::min)) {
        println!(
            "one server: × {:.2} of the faster one of the others",
            ours / fastest
        );
    }
    if let (Some(ours), Some(other)) = (wait(Way::OursAtTwo), wait(Way::PostgresAtTwo)) {
        println!("two servers: × {:.2} of PostgreSQL", ours / other);
    }
    Ok(())
}

/// The results for one configuration.
struct Figures {
    way: Way,
    /// Median single-client latency, in nanoseconds.
    wait: f64,
    /// Median throughput with all clients.
    rate: f64,
}

impl Figures {
    fn of(contestant: &Contestant) -> Self {
        Self {
            way: contestant.way,
            wait: median(contestant.waits.clone()),
            rate: median(contestant.rates.clone()),
        }
    }

    fn line(&self) -> String {
        let Self { way, wait, rate } = self;
        let alone = 1e9 / wait;
        format!(
            "| {} | {} | {rate:.0} /s | {:.1} |",
            way.title(),
            time(*wait),
            rate / alone
        )
    }
}
