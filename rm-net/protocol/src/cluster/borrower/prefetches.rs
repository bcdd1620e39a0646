//! The prefetches of a new client, and the sessions that the client defers because of them.
//!
//! The first hello precedes the view, so its server may not be the root of the resources. Each
//! prefetch is therefore repeated in the hello to its root in the first view.
//!
//! A client that uses only the locks that it prefetches *defers* its sessions with the members that
//! it does not need. The deferral ends with the startup, at the next view, or when any connection
//! fails. Recovery is as safe as without it, because a new root waits for every process on the
//! borrower list, with or without a session.

use std::collections::BTreeSet;

use rm_core::driver::Prefetch;
use rm_core::view::{Member, RootId, View};

/// The least number of members with which a client has sessions. If one of them dies, the other
/// tells the client the next view, or records its final close.
const SESSIONS_MIN: usize = 2;

/// The credit that a client requests with the hellos of its first sessions.
#[derive(Debug, Default)]
pub(super) struct Prefetches {
    pub(super) for_first_server: Vec<Prefetch>,
    pub(super) for_roots: Vec<Prefetch>,
    pub(super) may_defer: bool,
    first_epoch: Option<u32>,
}

impl Prefetches {
    /// Removes the prefetches for a new session with `root`, or with the first server.
    pub(super) fn take(&mut self, root: Option<RootId>, view: Option<&View>) -> Vec<Prefetch> {
        let Some((root, view)) = root.zip(view) else {
            return core::mem::take(&mut self.for_first_server);
        };
        let is_of_root = |prefetch: &mut Prefetch| prefetch.root_in(view) == Some(root);
        self.for_roots.extract_if(.., is_of_root).collect()
    }

    /// Returns the members to defer in `view`. Only the first call defers any.
    pub(super) fn on_view(
        &mut self,
        view: &View,
        is_dialed: impl Fn(&Member) -> bool,
    ) -> Vec<RootId> {
        // In a later view, the client may already have the credit, and must claim it first.
        if *self.first_epoch.get_or_insert(view.epoch()) != view.epoch() {
            self.for_roots.clear();
        }

        if !core::mem::take(&mut self.may_defer) {
            return Vec::new();
        }

        let root_of = |prefetch: &Prefetch| prefetch.root_in(view);
        let roots: BTreeSet<_> = self.for_roots.iter().filter_map(root_of).collect();
        let is_needed = |member: &&Member| roots.contains(&member.id()) || is_dialed(member);
        let (needed, others): (Vec<_>, Vec<_>) = view.members().iter().partition(is_needed);

        let missing = SESSIONS_MIN.saturating_sub(needed.len());
        others.into_iter().skip(missing).map(Member::id).collect()
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use rm_core::credit::Units;
    use rm_core::id::{ResourceKey, TypeId};
    use rm_core::resource::ResourceType;
    use rm_core::view::MemberState;

    use super::*;

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Slots;

    impl ResourceType for Slots {
        type Credit = Units;
        type Level = Units;
        const ID: TypeId = TypeId(900);
        const NAME: &'static str = "slots";

        fn capital(&self, _: &ResourceKey) -> Units {
            Units(1)
        }
    }

    /// Returns the registrations of the deferred members in a cluster of five.
    fn deferred(root: u64, endpoints: &[&str]) -> Vec<u64> {
        let members = (1..=5).map(|reg| Member {
            name: format!("n{reg}").into(),
            reg,
            address: format!("n{reg}:1"),
            state: MemberState::Full,
            weight: 1,
        });
        let view = View::new(1, Duration::from_secs(15), members.collect()).unwrap();

        let keys = (b'A'..=b'z').map(|byte| ResourceKey::new(&[byte]).unwrap());
        let mut all = keys.map(|key| Prefetch::new::<Slots>(key, &Units(1)));
        let of_root = all.find(|prefetch| prefetch.root_in(&view).unwrap().reg == root);
        let mut prefetches = Prefetches {
            for_roots: vec![of_root.unwrap()],
            may_defer: true,
            ..Prefetches::default()
        };

        let deferred = prefetches.on_view(&view, |member| endpoints.contains(&&*member.address));
        let mut regs: Vec<_> = deferred.iter().map(|id| id.reg).collect();
        regs.sort_unstable();
        regs
    }

    #[test]
    fn members_that_are_neither_roots_nor_endpoints_are_deferred() {
        assert_eq!(deferred(4, &["n2:1", "n3:1"]), [1, 5]);
    }

    #[test]
    fn client_whose_only_endpoint_is_its_root_keeps_a_second_session() {
        assert_eq!(deferred(4, &["n4:1"]), [2, 3, 5]);
    }
}
