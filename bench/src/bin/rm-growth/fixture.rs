//! A server process, its clients, and the measurement of their CPU time.

use std::time::Duration;

use rm_bench::baseline::process_cpu_time;
use rm_bench::table;
use rm_net::Client;
use rm_test_support::cli::Daemon;

/// A lease that shows whether a workload delays renewals. A debug build is too slow for that check.
pub(crate) const SHORT_LEASE: &str = if cfg!(debug_assertions) { "60s" } else { "2s" };

pub(crate) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The phases of a workload, each with the CPU time of the clients and of the server.
pub(crate) type Phases = Vec<(&'static str, [Duration; 2])>;

/// A server with connected clients.
pub(crate) struct Fixture {
    pub(crate) clients: Vec<Client>,
    pub(crate) server: Daemon,
    phases: Phases,
    phase_start: [Duration; 2],
    round_trips: u64,
}

impl Fixture {
    pub(crate) async fn start(clients: usize, lease: &str) -> Outcome<Self> {
        let mut fixture = Self {
            clients: Vec::new(),
            server: Daemon::start_with_lease(lease),
            phases: Phases::new(),
            phase_start: Default::default(),
            round_trips: 0,
        };
        for _ in 0..clients {
            let client = rm_bench::client::connect(&fixture.server.address).await?;
            fixture.clients.push(client);
        }
        Ok(fixture)
    }

    /// Starts a phase, once the server has processed the first client's messages.
    pub(crate) async fn begin(&mut self) -> Outcome {
        self.round_trips += 1;
        let lock = self.clients[0].rw_lock(format!("round-trip/{}", self.round_trips));
        drop(lock.write().await?);
        self.phase_start = [process_cpu_time(), self.server_cpu_time()?];
        Ok(())
    }

    /// Records the current phase under `name`, and starts the next one.
    pub(crate) async fn end(&mut self, name: &'static str) -> Outcome {
        let start = self.phase_start;
        self.begin().await?;
        let spent = [0, 1].map(|side| self.phase_start[side].saturating_sub(start[side]));
        self.phases.push((name, spent));
        Ok(())
    }

    /// Closes the clients and returns the recorded phases.
    pub(crate) async fn finish(self) -> Phases {
        for client in self.clients {
            client.close().await;
        }
        self.phases
    }

    fn server_cpu_time(&self) -> Outcome<Duration> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.server.child.id()))?;
        let nanos = threads.filter_map(|thread| {
            let text = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
            text.split(' ').next()?.parse::<u64>().ok()
        });
        Ok(Duration::from_nanos(nanos.sum()))
    }
}

/// Prints the header for [`compare`].
pub(crate) fn print_header(unit: &str, [few, many]: [usize; 2]) {
    table::print_header(&format!(
        "| CPU time per {unit} | Clients, n = {few} | n = {many} | Server, n = {few} | n = {many} |"
    ));
}

/// Runs a workload at two sizes, and prints the CPU time of each phase divided by the size.
pub(crate) async fn compare(
    title: &str,
    sizes: [usize; 2],
    workload: impl AsyncFn(usize) -> Outcome<Phases>,
) -> Outcome {
    let runs = [workload(sizes[0]).await?, workload(sizes[1]).await?];
    for (phase, (name, _)) in runs[0].iter().enumerate() {
        let cells = [(0, 0), (0, 1), (1, 0), (1, 1)].map(|(side, run)| {
            let spent = runs[run][phase].1[side].as_secs_f64();
            format!("{:.1} µs", spent * 1e6 / sizes[run] as f64)
        });
        println!("{}", table::row(&format!("{title}: {name}"), cells));
    }
    Ok(())
}

/// Submits a request that has to wait, and returns its future.
pub(crate) async fn submit<R: IntoFuture>(request: R) -> Outcome<impl Future<Output = R::Output>> {
    // Without `unconstrained`, the request might yield to the runtime before it is submitted.
    let mut request = Box::pin(tokio::task::unconstrained(request.into_future()));
    tokio::select! {
        biased;
        _ = &mut request => Err("a request did not wait for a conflicting holder".into()),
        () = std::future::ready(()) => Ok(request),
    }
}
