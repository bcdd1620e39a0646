//! Reports what blocks the graceful shutdown of a resource.

use super::Resource;
use crate::credit::Credit as _;
use crate::owner::Owner;
use crate::resource::{ResourceType, reported_mode};
use crate::runtime::context::shutdown_report::{
    ShutdownBlocker, ShutdownBlockerKind, ShutdownReport,
};

impl<T: ResourceType> Resource<T> {
    /// Adds the blockers of this resource's graceful shutdown to `report`.
    pub(in crate::runtime) fn list_shutdown_blockers(
        &self,
        owner: &Owner<T>,
        report: &mut ShutdownReport,
    ) {
        let context = &self.context;
        let now = context.host.now();
        let entry = |what| ShutdownBlocker {
            type_id: self.kind_id(),
            type_name: self.kind_name(),
            key: self.key.clone(),
            what,
            node: context.name.clone(),
            label: String::new(),
            mode: String::new(),
            age: None,
        };

        let mut is_free = true;
        for (_, hold) in owner.holds() {
            is_free = false;
            let label = || hold.note.as_ref().map(|note| note.label.clone());
            let level = || owner.level_held(&hold.credit);
            report.push(|| ShutdownBlocker {
                label: label().unwrap_or_default(),
                mode: reported_mode::<T>(&self.key, &level(), owner.capital()).to_owned(),
                age: Some(now.since(hold.since)),
                ..entry(ShutdownBlockerKind::Held)
            });
        }

        for (peer, loan) in owner.loans() {
            is_free = false;
            report.push(|| ShutdownBlocker {
                node: context.host.peer_name(peer),
                mode: format!("{loan:?}"),
                ..entry(ShutdownBlockerKind::Lent)
            });
        }

        // Without holds or loans, only credit that has yet to be returned delays the shutdown.
        if is_free && !owner.is_root() && !owner.borrowed().is_empty() {
            report.push(|| entry(ShutdownBlockerKind::Returning));
        }
    }
}
