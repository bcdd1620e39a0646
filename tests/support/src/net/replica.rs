//! Leaders and group members that behave like a correct application.

use std::collections::BTreeMap;
use std::fmt::Debug;

use rm_net::roles::{Member, Peer, Watch};
use rm_net::{Client, Group, Observed, Term};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{until, within};

/// A group member that keeps each shard until it is revoked. Dropping the replica leaves the group.
#[derive(Debug)]
pub struct Replica {
    tokens: watch::Receiver<BTreeMap<usize, u64>>,
    _task: JoinSet<()>,
}

impl Replica {
    /// Joins `group`.
    pub fn join(group: &Group, label: &str, shards: usize) -> Self {
        Self::of(group.join(label, shards))
    }

    /// Serves the shards of `member`.
    pub fn of(mut member: Member) -> Self {
        let (sender, tokens) = watch::channel(BTreeMap::new());
        let mut task = JoinSet::new();
        task.spawn(async move {
            while let Some(shard) = member.next().await.expect("the member does not fail") {
                let sender = sender.clone();
                sender.send_modify(|tokens| _ = tokens.insert(shard.index(), shard.fence()));
                tokio::spawn(async move {
                    shard.revoked().await;
                    sender.send_modify(|tokens| {
                        tokens.retain(|&index, &mut token| {
                            (index, token) != (shard.index(), shard.fence())
                        });
                    });
                });
            }
        });
        Self {
            tokens,
            _task: task,
        }
    }

    /// Returns the fencing token of each shard that the replica owns.
    pub fn shards(&self) -> BTreeMap<usize, u64> {
        self.tokens.borrow().clone()
    }
}

/// Waits until each of the `shards` has one owner among `replicas`, and the loads differ by at most
/// one.
pub async fn until_balanced(replicas: &[&Replica], shards: usize) {
    until("the shards are balanced", || {
        let owned = Vec::from_iter(replicas.iter().map(|replica| replica.shards()));
        let mut all = Vec::from_iter(owned.iter().flat_map(BTreeMap::keys).copied());
        all.sort_unstable();

        let fair = shards / replicas.len()..=shards.div_ceil(replicas.len());
        all.into_iter().eq(0..shards) && owned.iter().all(|own| fair.contains(&own.len()))
    })
    .await;
}

/// Waits until `client` has `role`.
pub async fn elect(client: &Client, role: &str, label: &str) -> Term {
    let term = within("the election", client.role(role).campaign(label)).await;
    term.expect("no error").expect("the client is open")
}

/// Reads `watch` until `is_expected` accepts a state.
pub async fn until_observed<T: Clone + Debug + PartialEq>(
    watch: &mut Watch<T>,
    is_expected: impl Fn(&Observed<T>) -> bool,
) {
    let search =
        async { while !is_expected(&watch.next().await.expect("no error").expect("open")) {} };
    within("the watcher sees the expected state", search).await;
}

/// Reads `watch` until it reports the leader with `label`, or no leader.
pub async fn until_leader(watch: &mut Watch<Option<Peer>>, label: Option<&str>) {
    until_observed(watch, |state| match state {
        Observed::Known(leader) => leader.as_ref().map(|leader| &*leader.label) == label,
        Observed::Unknown => false,
    })
    .await;
}
