//! The task that records a member's latest cluster view and registration in its data directory.
//!
//! A member grants nothing until the task has tried to record the member's first view. Later views
//! are recorded in the background, so that a slow disk never delays a failover. Because the record
//! may lag, a cluster reset skips [`EPOCH_MARGIN`](rm_protocol::coordination::EPOCH_MARGIN) epochs.
//! A failed write is logged and retried in full. The failure blocks grants only while the directory
//! has no record of any cluster, because after a restart the member would then appear to be new.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::data_dir::{MemberDir, RecordedCluster};
use crate::etcd::State;
use crate::sys::task;

const LOG_TARGET: &str = "rm_net::member::recorder";

/// How long to wait before repeating a failed write.
const RETRY: Duration = Duration::from_secs(1);

/// The progress of the task that records views in the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recording {
    /// The first view has not been written yet.
    Pending,
    /// The first view has been written, or the directory has an earlier record.
    Started,
    /// The task has ended, or the member has no data directory.
    Ended,
}

/// Records each new view and registration until `stopping` is canceled.
pub(super) async fn record(
    dir: Arc<MemberDir>,
    mut states: watch::Receiver<State>,
    progress: &watch::Sender<Recording>,
    stopping: &CancellationToken,
) {
    let mut on_disk: Option<(RecordedCluster, Option<u64>)> = None;
    let mut is_failing = false;

    loop {
        let wanted = {
            let state = states.borrow_and_update();
            let members = state.view.iter().flat_map(|view| view.members());
            let addresses = members.map(|member| member.address.clone()).collect();
            (state.seen).map(|seen| (RecordedCluster { seen, addresses }, state.reg))
        };

        if wanted != on_disk
            && let Some((cluster, reg)) = wanted.clone()
        {
            // After a failed write, each file may hold either its old or its new content, so the
            // retry rewrites both files.
            let (old_view, old_reg) = on_disk.take().unzip();
            let view = Some(cluster).filter(|cluster| old_view.as_ref() != Some(cluster));
            let written = write(&dir, view, reg.filter(|_| old_reg != Some(reg))).await;
            match &written {
                Ok(()) => on_disk = wanted,
                Err(error) if !is_failing => tracing::error!(
                    target: LOG_TARGET,
                    %error,
                    "cannot write to the data directory: until it works again, a new member grants no locks, and any other member may not notice after a restart that etcd lost its data"
                ),
                Err(_) => {}
            }

            is_failing = written.is_err();
            if !is_failing || dir.remembered.is_some() {
                progress.send_replace(Recording::Started);
            }
        }

        tokio::select! {
            biased;
            () = stopping.cancelled() => return,
            changed = states.changed(), if !is_failing => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY), if is_failing => {}
        }
    }
}

async fn write(
    dir: &Arc<MemberDir>,
    view: Option<RecordedCluster>,
    reg: Option<u64>,
) -> io::Result<()> {
    let dir = Arc::clone(dir);
    let written = task::spawn_blocking(move || {
        view.map_or(Ok(()), |view| dir.record_view(view))?;
        reg.map_or(Ok(()), |reg| dir.record_registration(reg))
    });
    written.await.map_err(io::Error::other)?
}
