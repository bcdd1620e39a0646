//! Recognizes the standbys in a lock's queue, whose entries do not carry that mark.
//!
//! A server lists its longest waits without the standbys. A debtor that has no credit forwards its
//! oldest request to the server, so that request is a standby if the list omits it. The server need
//! not know the other requests, so they count as ordinary ones.

use std::collections::BTreeMap;

use rm_core::id::Order;
use rm_core::inspect::{Entry, EntryKind, LongWait, ResourceView, TopView};

use crate::remote::servers::Servers;

/// Returns the requests in `view` that are known to be standbys. `ordinary` has requests that are
/// known not to be.
pub(super) async fn find(
    servers: &mut Servers,
    view: &ResourceView,
    ordinary: &[&LongWait],
) -> Vec<Order> {
    let mut candidates = forwarded_requests(view);
    candidates.retain(|entry| ordinary.iter().all(|wait| Some(wait.order) != entry.order));
    if candidates.is_empty() {
        return Vec::new();
    }

    // `ordinary` may be outdated or incomplete.
    let Ok(listed) = servers.longest_waits(view.type_id, &view.key).await else {
        return Vec::new();
    };
    candidates.retain(|entry| is_left_out(entry, &listed));
    candidates.iter().filter_map(|entry| entry.order).collect()
}

/// Returns the oldest request of each debtor that has no credit.
fn forwarded_requests(view: &ResourceView) -> Vec<&Entry> {
    let mut debtors: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
    for entry in &view.entries {
        let is_direct = entry.via.is_empty();
        let debtor = if is_direct { &entry.node } else { &entry.via };
        debtors.entry(debtor).or_default().push(entry);
    }

    debtors.retain(|_, entries| entries.iter().all(|entry| entry.kind == EntryKind::Waits));
    (debtors.into_values())
        .filter_map(|entries| entries.into_iter().min_by_key(|entry| entry.order))
        .collect()
}

/// Returns `true` if `listed` lacks the request, although it had room for a wait of that length.
fn is_left_out(request: &Entry, listed: &TopView) -> bool {
    let has_room = listed.omitted == 0 || listed.waits.iter().any(|wait| wait.age < request.age);
    has_room && (listed.waits.iter()).all(|wait| Some(wait.order) != request.order)
}
