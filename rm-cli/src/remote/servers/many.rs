//! Queries for many resources, within a time limit.

use std::collections::BTreeMap;
use std::time::Instant;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{Answer, Query, ResourceView};

use super::Servers;

/// Number of queries that one server gets together. An unresponsive holder delays each of them, and
/// a server drops more than 16.
const QUERIES_MAX: usize = 12;

/// The outcome of the query for one resource.
#[derive(Clone, Debug)]
pub(crate) enum Shown {
    /// The view of the resource's root, or `None` if the root has no state for it.
    View(Option<ResourceView>),
    /// The root has not answered, or has denied the query.
    Failed,
    /// The time had run out.
    Unasked,
}

impl Servers {
    /// Queries the root of each of `keys`. Starts no query after `deadline`.
    pub(crate) async fn show_many(
        &mut self,
        type_id: TypeId,
        keys: &[ResourceKey],
        deadline: Instant,
    ) -> Vec<Shown> {
        let mut shown = vec![Shown::Unasked; keys.len()];
        let mut by_root = BTreeMap::<u64, Vec<usize>>::new();
        for (index, key) in keys.iter().enumerate() {
            match self.root_of(type_id, key) {
                Ok(root) => by_root.entry(root.reg).or_default().push(index),
                Err(_) => shown[index] = Shown::Failed,
            }
        }

        for server in &mut self.all {
            let own = by_root.remove(&server.reg).unwrap_or_default();
            let batches = own.chunks(QUERIES_MAX);
            for batch in batches.take_while(|_| Instant::now() < deadline) {
                let query = |&index: &usize| {
                    let key = keys[index].clone();
                    Query::Show { type_id, key }
                };
                let queries = batch.iter().map(query).collect();
                let answers = server.asked.ask_together(queries).await;
                for (&index, answer) in batch.iter().zip(answers) {
                    shown[index] = match answer {
                        Some(Answer::Show(view)) => Shown::View(view),
                        _ => Shown::Failed,
                    };
                }
            }
        }
        shown
    }
}
