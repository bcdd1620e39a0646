//! Measures the graceful handover of a role to a standby.
//!
//! A time starts when the leader is asked to stop. For the comparison, every client reaches its
//! single server through a proxy that adds a round trip of 40 ms. etcd's clients are `etcdctl elect`
//! processes, which resign on SIGTERM.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rm_bench::delay::delayed;
use rm_bench::line_socket::Measured;
use rm_bench::stats::median_duration;
use rm_bench::table::target_status;
use rm_net::testing::Etcd;
use rustix::process::Signal;

use crate::groups::print_times;
use crate::workers::{Event, QUIET_TIME, TIMEOUT, Workers, spawn};
use crate::{Options, start_rmd, start_server};

const ONE_WAY: Duration = Duration::from_millis(20);

/// The samples of the time until the standby leads, and of the time until all watchers know it.
#[derive(Default)]
struct Handovers {
    elected: Vec<Duration>,
    seen: Vec<Duration>,
}

/// Hands a role over `rounds` times, while `watchers` clients of the endpoint `watched` follow it.
fn hand_over(rounds: u8, endpoint: &str, watchers: usize, watched: &str) -> Measured<Handovers> {
    let mut workers = Workers::start()?;
    workers.add("campaign", "c0", endpoint)?;
    for number in 0..watchers {
        workers.add("watch", &format!("w{number}"), watched)?;
    }
    workers.settle(Instant::now(), |state| state.all_see(watchers, "c0"))?;

    let mut times = Handovers::default();
    for round in 1..=rounds {
        let successor = format!("c{round}");
        workers.add("campaign", &successor, endpoint)?;
        sleep(QUIET_TIME);

        let start = Instant::now();
        workers.stop(&format!("c{}", round - 1))?;
        let seen = workers.settle(start, |state| state.all_see(watchers, &successor))?;
        let elected = workers.acquisitions.last().ok_or("no leader")?;
        times.elected.push(*elected - start);
        times.seen.push(seen);
    }
    Ok(times)
}

pub(crate) fn measure_watchers(options: &Options) -> Measured<()> {
    let dir = tempfile::tempdir()?;
    let server = start_server("127.0.0.1:0", dir.path())?;
    let socket = format!("unix:{}", dir.path().join("agent").display());
    let agent = start_rmd(&socket, &["--agent", "--creditor", &server.address])?;

    let times = hand_over(
        options.rounds,
        &server.address,
        options.watchers,
        &agent.address,
    )?;
    let case = format!(
        "{} watchers behind one agent see a new leader",
        options.watchers
    );
    print_times(&case, times.seen, Duration::from_secs(1));
    Ok(())
}

pub(crate) fn compare_with_etcd(options: &Options) -> Measured<()> {
    let dir = tempfile::tempdir()?;
    let server = start_server("127.0.0.1:0", dir.path())?;
    let distant = delayed(server.address.parse()?, ONE_WAY)?.to_string();
    let ours = hand_over(options.rounds, &distant, 1, &distant)?;
    let etcd = hand_over_in_etcd(options.rounds)?;

    let [own, other] = [ours.elected, etcd.elected].map(median_duration);
    let status = target_status(own <= other / 2);
    println!("| A standby leads, at 40 ms | {own:.0?} | half of etcd's {other:.0?} | {status} |");
    let [own, other] = [ours.seen, etcd.seen].map(median_duration);
    println!("| A watcher knows, at 40 ms | {own:.0?} | none; etcd takes {other:.0?} | |");
    Ok(())
}

fn hand_over_in_etcd(rounds: u8) -> Measured<Handovers> {
    let etcd = Etcd::start().ok_or("this benchmark requires etcd")?;
    let distant = delayed(etcd.endpoint().parse()?, ONE_WAY)?.to_string();
    let program = PathBuf::from(std::env::var_os("RM_ETCD").unwrap_or_default());
    let elect = |arguments: [&str; 2], events| {
        let mut command = Command::new(program.with_file_name("etcdctl"));
        command.args(["--endpoints", &distant, "elect"]);
        spawn(command.args(arguments).stderr(Stdio::null()), events)
    };

    let ((candidates, elections), (watchers, sightings)) = (mpsc::channel(), mpsc::channel());
    let mut leader = elect(["bench", "c0"], &candidates)?;
    let _watcher = elect(["--listen", "bench"], &watchers)?;
    time_of("c0", &sightings)?;

    let mut times = Handovers::default();
    for round in 1..=rounds {
        let name = format!("c{round}");
        let successor = elect(["bench", &name], &candidates)?;
        sleep(2 * QUIET_TIME);

        let start = Instant::now();
        leader.signal(Signal::TERM);
        times.elected.push(time_of(&name, &elections)? - start);
        times.seen.push(time_of(&name, &sightings)? - start);
        leader = successor;
    }
    Ok(times)
}

/// Returns the time at which a process printed the line `expected`.
fn time_of(expected: &str, events: &Receiver<Event>) -> Measured<Instant> {
    loop {
        let (time, line) = events.recv_timeout(TIMEOUT)?;
        if line == expected {
            return Ok(time);
        }
    }
}
