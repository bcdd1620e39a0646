//! Decides how long to wait for etcd's response.
//!
//! A slow etcd cluster is slow at every endpoint, so a new connection would only waste time. A dead
//! or isolated endpoint must be abandoned quickly. Health checks tell these cases apart, because
//! etcd answers them without its disk and without its peers.
//!
//! A server whose disk hangs passes its health checks too. Only a response over another connection
//! reveals that, so the driver repeats a [stalled](stall_limit) connection attempt
//! or heartbeat at all addresses. The first request continues in the meantime.
//!
//! With a connection timeout of `T`, a request fails:
//!
//! * if the first health check gets no response within `T/2`, or a later one within `T`. The checks
//!   are `T/4` apart;
//! * as soon as the endpoint reports that it is not serving, as it may during a defragmentation;
//! * after `5 T/4`, if the endpoint has no leader. An election normally ends before then;
//! * after `2 T` in any case.

use std::time::Duration;

use http::uri::PathAndQuery;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::{EtcdConnection, ready, require_leader};
use crate::error::etcd::CoordinatorError;

const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";

/// The status of an endpoint that accepts no requests.
const NOT_SERVING: i32 = 2;

/// The response to a gRPC health check.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct HealthResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Returns how long etcd may be silent before other addresses are tried, for the connection timeout
/// `timeout`. That is between one and two repetitions of an unanswered heartbeat.
pub(in crate::etcd) fn stall_limit(timeout: Duration) -> Duration {
    timeout * 3 / 8
}

impl EtcdConnection {
    /// Returns the longest time that a request may take.
    pub(super) fn request_limit(&self) -> Duration {
        2 * self.timeout
    }

    /// Waits for `response` for as long as the endpoint may still deliver it.
    pub(super) async fn wait_for<T>(
        &self,
        response: impl Future<Output = T>,
    ) -> Result<T, CoordinatorError> {
        let limit = self.request_limit();
        tokio::select! {
            biased;
            response = response => Ok(response),
            error = self.until_unhealthy() => Err(error),
            () = sleep(limit) => Err(self.broken(format!("no answer within {limit:?}"))),
        }
    }

    /// Checks the endpoint repeatedly, and returns the reason once it is unusable.
    async fn until_unhealthy(&self) -> CoordinatorError {
        let began = Instant::now();
        let (pause, mut limit) = (self.timeout / 4, self.timeout / 2);
        loop {
            sleep(pause).await;
            let Ok(health) = timeout(limit, self.check_health()).await else {
                return self.broken(format!("no answer within {:?}", pause + limit));
            };

            if matches!(&health, Ok(response) if response.status == NOT_SERVING) {
                return self.broken("it reports that it is not serving");
            }

            // Any other error is a response too, for example from a proxy without health checks.
            if let Err(status) = health
                && status.code() == Code::Unavailable
                && began.elapsed() >= self.timeout + pause
            {
                return self.fail(&status);
            }

            // The endpoint is alive but slow, and reconnecting to a slow etcd takes long.
            limit = self.timeout;
        }
    }

    async fn check_health(&self) -> Result<HealthResponse, Status> {
        let mut grpc = ready(self.channel.clone()).await?;

        let mut request = Request::new(());
        require_leader(&mut request);
        let path = PathAndQuery::from_static(HEALTH_CHECK);
        let codec = ProstCodec::<(), HealthResponse>::default();
        Ok(grpc.unary(request, path, codec).await?.into_inner())
    }
}
