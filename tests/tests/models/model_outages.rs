//! What tasks see while a node cannot reach the server.

use std::time::Duration;

use rm_loom::app::{Failure, Model, Node};
use rm_net::AcquireError;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::tickers::Verdict as _;

const SECOND: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_secs(15);

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Runs `task` on the node `first`, passes it the node `second` too, and expects a failure.
fn failure_of(model: Model, task: impl AsyncFn(Node, Node) -> Outcome + Copy + 'static) -> Failure {
    let verdict = model.verdict(move |world| {
        let second = world.node("second");
        world
            .node("first")
            .spawn(async move |first| task(first, second).await);
    });
    verdict.unwrap_err()
}

#[test]
fn lock_without_a_holder_is_busy() {
    let failure = failure_of(Model::lenient().lease_loss(), async |first, second| {
        drop(first.rw_lock("x").write().await?);
        let outcome = second.rw_lock("x").try_write_owned().await;
        assert!(!matches!(outcome, Err(AcquireError::Busy { .. })));
        Ok(())
    });
    assert!(
        failure.trace.contains("first loses its connection"),
        "{failure}"
    );
}

#[test]
fn lock_of_a_crashed_node_is_busy_until_its_lease_expires() {
    let failure = Model::lenient().crashes().verdict(|world| {
        let (released, is_released) = oneshot::channel();
        world.node("first").spawn(async |node| {
            drop(node.rw_lock("x").write().await?);
            let _ = released.send(());
            sleep(SECOND).await;
            Ok(())
        });
        world.node("second").spawn(async |node| {
            if timeout(SECOND, is_released).await.is_ok() {
                node.rw_lock("x").try_write().await.map(drop).unwrap();
            }
            Ok(())
        });
    });
    assert!(failure.unwrap_err().trace.contains("first crashes"));
}

#[test]
fn writer_is_unavailable() {
    for model in [
        Model::lenient().lease_loss(),
        Model::lenient().failed_requests(),
    ] {
        let failure = failure_of(model, async |first, second| {
            let _guard = first.rw_lock("x").write_owned().await?;
            second.rw_lock("x").writer().await.unwrap();
            Ok(())
        });
        assert!(failure.message.contains("Unavailable"), "{failure}");
    }
}

#[test]
fn outage_can_outlast_the_lease() {
    let failure = failure_of(Model::lenient().lease_loss(), async |first, _| {
        let guard = first.rw_lock("x").write_owned().await?;
        sleep(LEASE + SECOND).await;
        assert!(guard.is_valid() || first.client().is_connected());
        Ok(())
    });
    assert!(
        failure.trace.contains("the lease of first expires"),
        "{failure}"
    );
}

#[test]
fn outage_can_end_before_the_lease() {
    let failure = failure_of(Model::lenient().lease_loss(), async |first, _| {
        let guard = first.rw_lock("x").write_owned().await?;
        sleep(SECOND).await;
        let was_connected = first.client().is_connected();
        sleep(2 * LEASE).await;
        assert!(was_connected || !guard.is_valid());
        Ok(())
    });
    assert!(failure.trace.contains("first reconnects"), "{failure}");
}

#[test]
fn connected_waits_through_an_outage() {
    let failure = failure_of(Model::lenient().lease_loss(), async |first, _| {
        let _guard = first.rw_lock("x").write_owned().await?;
        sleep(SECOND).await;
        let was_connected = first.client().is_connected();
        first.client().connected().await.unwrap();
        assert!(was_connected, "connected again");
        Ok(())
    });
    assert!(failure.message.contains("connected again"), "{failure}");
}

#[test]
fn request_without_a_timeout_waits_through_an_outage() {
    let failure = failure_of(Model::lenient().lease_loss(), async |first, _| {
        let start = Instant::now();
        let _guard = first.rw_lock("x").write_owned().await.unwrap();
        assert!(start.elapsed() <= LEASE, "granted late");
        Ok(())
    });
    assert!(failure.message.contains("granted late"), "{failure}");
}

#[test]
fn upgrade_that_times_out_in_an_outage_is_no_cycle() {
    Model::lenient()
        .lease_loss()
        .forbid_wait_cycles()
        .check(|world| {
            world.node("web").spawn(async |node| {
                let reader = node.rw_lock("x").upgradable_read_owned().await?;
                drop(timeout(SECOND, reader.upgrade().or_release()).await??);
                Ok(())
            });
        });
}

#[test]
fn token_does_not_survive_a_float() {
    let failure = failure_of(Model::lenient(), async |first, _| {
        let token = first.rw_lock("x").write().await?.fence();
        assert!(token as f64 as u64 == token, "rounded");
        Ok(())
    });
    assert!(failure.message.contains("rounded"), "{failure}");
}
