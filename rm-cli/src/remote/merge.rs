//! Merges the resource lists of several servers into one list, sorted by type and then by name like
//! each input.
//!
//! At most one page per server is buffered.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::Summary;

use super::pages::{Inspector, Pages};
use crate::io::exit::Failure;

/// A merged stream of several servers' resource lists.
#[derive(Debug)]
pub(crate) struct Merge<'a, A>(Vec<ServerList<'a, A>>);

/// One server's list.
#[derive(Debug)]
struct ServerList<'a, A> {
    server: &'a mut A,
    pages: Pages,
    /// Entries that have been fetched but not yet returned.
    ahead: Vec<Summary>,
}

impl<'a, A: Inspector> Merge<'a, A> {
    /// Creates a merge of the resources on `servers` whose names start with `prefix`.
    pub(crate) fn new(servers: impl Iterator<Item = &'a mut A>, prefix: &[u8]) -> Self {
        let list = |server| ServerList {
            server,
            pages: Pages::new(prefix.to_vec()),
            ahead: Vec::new(),
        };
        Self(servers.map(list).collect())
    }

    /// Returns the next batch of resources, or an empty batch at the end. A resource that is
    /// migrating may be listed by two servers, but is returned only once.
    pub(crate) async fn next(&mut self) -> Result<Vec<Summary>, Failure> {
        for list in &mut self.0 {
            while list.ahead.is_empty()
                && let Some(page) = list.pages.next(list.server).await?
            {
                list.ahead = page;
            }
        }
        // Find the last buffered entry of each server, and take the smallest. All entries up to
        // that one have been fetched from every server, so they can be returned in order.
        let last = self.0.iter().filter_map(|list| list.ahead.last());
        let Some(last) = last.min_by_key(|last| place(last)).cloned() else {
            return Ok(Vec::new());
        };
        let mut next = Vec::new();
        for list in &mut self.0 {
            let is_due = |summary: &mut Summary| place(summary) <= place(&last);
            next.extend(list.ahead.extract_if(.., is_due));
        }
        next.sort_by(|one, other| place(one).cmp(&place(other)));
        next.dedup_by(|one, other| place(one) == place(other));
        Ok(next)
    }

    /// Returns the entries that have been fetched but not yet returned.
    pub(crate) fn ahead(&self) -> impl Iterator<Item = &Summary> {
        self.0.iter().flat_map(|list| &list.ahead)
    }
}

pub(super) fn place(summary: &Summary) -> (TypeId, &ResourceKey) {
    (summary.type_id, &summary.key)
}

#[cfg(test)]
mod tests {
    use rm_core::inspect::{Answer, Query};

    use super::*;
    use rm_node::error::InspectError;

    /// A mock server that lists these resources in pages of two.
    struct Lists(Vec<(u32, &'static str)>);

    impl Inspector for Lists {
        async fn ask(&mut self, query: Query) -> Result<Answer, InspectError> {
            let Query::List { after, .. } = query else {
                return Ok(Answer::Unknown);
            };
            let all = self.0.iter().map(|(type_id, name)| Summary {
                type_id: TypeId(*type_id),
                type_name: String::new(),
                key: ResourceKey::new(name.as_bytes()).expect("a name"),
                holds: 0,
                debtors: 0,
                waiting: 0,
            });
            let is_later = |summary: &Summary| {
                let after = after.as_ref().map(|(type_id, key)| (*type_id, key));
                after.is_none_or(|after| place(summary) > after)
            };
            let mut resources: Vec<_> = all.filter(is_later).collect();
            let more = resources.len() > 2;
            resources.truncate(2);
            Ok(Answer::List { resources, more })
        }
    }

    #[tokio::test]
    async fn merged_list_is_sorted_and_has_no_duplicates() {
        let mut servers = [
            Lists(vec![(1, "a"), (1, "d"), (1, "e"), (1, "f"), (2, "a")]),
            Lists(vec![]),
            Lists(vec![(1, "b"), (1, "c"), (1, "d"), (1, "g")]),
        ];
        let mut merge = Merge::new(servers.iter_mut(), b"");
        let mut merged = Vec::new();
        loop {
            let next = merge.next().await.expect("all servers respond");
            if next.is_empty() {
                break;
            }
            let names = next.iter().map(|summary| {
                let name = String::from_utf8_lossy(summary.key.as_bytes());
                format!("{}{name}", summary.type_id.0)
            });
            merged.extend(names);
        }
        assert_eq!(merged, ["1a", "1b", "1c", "1d", "1e", "1f", "1g", "2a"]);
    }
}
