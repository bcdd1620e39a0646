//! The healthy holders: commands under `rmctl lock`, each with one lock of every server.
//!
//! `rmctl` ends its command before the lease expires, so a job notices more than a guard does. The
//! command is `cat`, which proves that it is running by repeating a line.

use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Child;
use tokio::time::{Instant, sleep_until, timeout};

use super::deployment::{Deployment, JOBS};
use super::stall::FreeNames;
use super::{Output, failed, lines_of, next_line};

/// The times from the fault to the next lease renewal of each agent and each direct job. Zero is
/// the worst, because the lease is then shortest. The second offset allows for timer errors.
pub(super) const RENEWAL_OFFSETS: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(250),
    Duration::from_millis(1_250),
];
/// The time from the start of the first job to the fault, which is one renewal interval.
pub(super) const LEAD: Duration = Duration::from_millis(3_750);
/// The time after which a command that does not answer counts as ended.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// The jobs of a trial, which are killed on drop.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    direct: Vec<Job>,
    behind_agents: Vec<Job>,
}

#[derive(Debug)]
struct Job {
    rmctl: Child,
    output: Output,
}

impl Jobs {
    /// Starts the jobs for a fault at `fault_time`, and waits until all hold their locks.
    pub(super) async fn start(
        deployment: &mut Deployment,
        names: &mut FreeNames,
        fault_time: Instant,
    ) -> Result<Self, String> {
        let mut jobs = Self::default();
        for (number, offset) in RENEWAL_OFFSETS.into_iter().enumerate() {
            sleep_until(fault_time - LEAD + offset).await;
            let log = format!("direct-job-{number}");
            let job = Job::start(deployment, &deployment.endpoints(), names, &log)?;
            jobs.direct.push(job);

            let name = format!("agent-{number}");
            let endpoint = deployment.start_agent(JOBS, &name).await?;
            let job = Job::start(deployment, &endpoint, names, &format!("{name}-job"))?;
            jobs.behind_agents.push(job);
        }

        if jobs.count_ended().await != (0, 0) {
            return Err("a job did not start; see its log".into());
        }
        Ok(jobs)
    }

    /// Returns the numbers of direct jobs and of jobs behind agents that are not running.
    pub(super) async fn count_ended(&mut self) -> (usize, usize) {
        let count = async |jobs: &mut [Job]| {
            let mut ended = 0;
            for job in jobs {
                ended += usize::from(!job.is_running().await);
            }
            ended
        };
        tokio::join!(count(&mut self.direct), count(&mut self.behind_agents))
    }
}

impl Job {
    fn start(
        deployment: &Deployment,
        endpoints: &str,
        names: &mut FreeNames,
        log: &str,
    ) -> Result<Self, String> {
        let mut command = deployment.rmctl_lock(JOBS, endpoints, &names.next_set(), log)?;
        let mut rmctl = command.arg("cat").spawn().map_err(failed("start rmctl"))?;
        let output = lines_of(&mut rmctl);
        Ok(Self { rmctl, output })
    }

    async fn is_running(&mut self) -> bool {
        let input = self.rmctl.stdin.as_mut().expect("standard input is piped");
        if input.write_all(b"\n").await.is_err() {
            return false;
        }
        let answer = timeout(ANSWER_TIMEOUT, next_line(&mut self.output)).await;
        matches!(answer, Ok(Some(_)))
    }
}
