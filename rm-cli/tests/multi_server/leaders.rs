//! Tests of `RwLock::writer` while the members of a cluster stop and start.

use std::sync::Arc;

use rm_net::{AcquireError, Client};
use rm_test_support::cli::cluster::{DaemonCluster, until_members};
use rm_test_support::net::connect;
use rm_test_support::process::Running;
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tokio::runtime::Runtime;

use crate::other_services::LONG;

/// Three members, a process that holds locks of each, and a client that observes those locks.
struct Election {
    cluster: DaemonCluster,
    names: Arc<[String]>,
    leader: Running,
    follower: Client,
    runtime: Runtime,
}

impl Election {
    fn start() -> Option<Self> {
        let cluster = DaemonCluster::start(&["a", "b", "c"], &["--lease", LONG])?;
        let names: Arc<[_]> = (0..24).map(|number| format!("leader/{number}")).collect();
        let locks = Vec::from_iter(names.iter().map(String::as_str));
        let leader = cluster.servers[0].hold(&locks, "read line");

        let runtime = Runtime::new().expect("a runtime");
        let follower = runtime.block_on(connect(&cluster.servers[0].address, "follower"));
        Some(Self {
            cluster,
            names,
            leader,
            follower,
            runtime,
        })
    }

    /// Returns, for each lock, whether it has a writer.
    fn observe(&self) -> Vec<Result<bool, AcquireError>> {
        let observe = |name: &String| {
            let lock = self.follower.rw_lock(name);
            self.runtime
                .spawn(async move { Ok(lock.writer().await?.is_some()) })
        };
        let queries = Vec::from_iter(self.names.iter().map(observe));
        let finish = |query| self.runtime.block_on(query);
        let answers = queries.into_iter().map(finish);
        answers.collect::<Result<_, _>>().expect("no panic")
    }

    /// Stops a member cleanly, and waits until the others have taken over its locks.
    fn stop(&mut self, index: usize) {
        let server = &mut self.cluster.servers[index];
        server.signal(Signal::TERM);
        wait_until("the member exits", || {
            server.child.try_wait().expect("a child")
        });
        for other in [1, 2].map(|step| (index + step) % 3) {
            until_members(&self.cluster.servers[other], 2);
        }
    }

    fn until_leader_is_seen(&self) {
        let is_seen = || self.observe().iter().all(|answer| *answer == Ok(true));
        wait_until("each lock has a writer", is_seen);
    }
}

#[test]
fn leader_that_stalls_during_a_handover_is_not_reported_as_absent() {
    let Some(mut election) = Election::start() else {
        return;
    };
    election.until_leader_is_seen();
    election.leader.signal(Signal::STOP);
    election.stop(2);

    let answers = election.observe();
    assert!(!answers.contains(&Ok(false)), "{answers:?}");
}

#[test]
fn first_query_of_a_client_waits_for_its_session_with_the_root() {
    let Some(election) = Election::start() else {
        return;
    };
    election.until_leader_is_seen();

    // A busy machine can delay an answer, but only a missing session fails a query this early.
    let early = std::time::Duration::from_millis(350);
    for name in election.names.iter() {
        election.runtime.block_on(async {
            let client = Client::connect(&election.cluster.servers[0].address).await;
            let lock = client.expect("connected").rw_lock(name);
            let began = std::time::Instant::now();
            let writer = lock.writer().await;
            assert!(writer.is_ok() || began.elapsed() > early, "{writer:?}");
        });
    }
}

mod stress {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const RESTARTS: usize = 50;

    /// The number of queries that found the leader, and of those that ruled it out.
    #[derive(Default)]
    struct Tally {
        seen: AtomicU64,
        missed: AtomicU64,
    }

    /// Restarts the members in turn while every lock is observed. The leader gets `signal` before
    /// each restart.
    #[expect(clippy::print_stderr, reason = "the counts are a measurement")]
    fn assert_leader_is_never_missed(signal: Signal) {
        let Some(mut election) = Election::start() else {
            return;
        };
        let tally = Arc::new(Tally::default());
        for name in election.names.iter() {
            let (lock, tally) = (election.follower.rw_lock(name), Arc::clone(&tally));
            election.runtime.spawn(async move {
                loop {
                    // Relaxed: the counters guard no data.
                    match lock.writer().await {
                        Ok(Some(_)) => drop(tally.seen.fetch_add(1, Ordering::Relaxed)),
                        Ok(None) => drop(tally.missed.fetch_add(1, Ordering::Relaxed)),
                        Err(_) => tokio::task::yield_now().await,
                    }
                }
            });
        }

        for index in (0..3).cycle().take(RESTARTS) {
            election.leader.signal(signal);
            election.stop(index);
            election.cluster.restart(index, ["a", "b", "c"][index]);
            election.leader.signal(Signal::CONT);
            election.until_leader_is_seen();
        }

        let [seen, missed] = [&tally.seen, &tally.missed].map(|it| it.load(Ordering::Relaxed));
        eprintln!("{seen} queries found the leader, and {missed} missed it");
        assert_eq!(missed, 0);
    }

    #[test]
    fn healthy_leader_is_never_missed_in_rolling_restarts() {
        assert_leader_is_never_missed(Signal::CONT);
    }

    #[test]
    fn stalling_leader_is_never_missed_in_rolling_restarts() {
        assert_leader_is_never_missed(Signal::STOP);
    }
}
