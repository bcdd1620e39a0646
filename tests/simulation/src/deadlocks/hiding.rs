//! Hidden names in the deadlock model, and the nodes of 0.1.6 that do not expect them.

use rm_core::deadlock::{Link, Probe};

use super::world::{born, key};
use super::{Names, Task, Version};

fn is_named(link: &Link) -> bool {
    link.key == key(true) || link.key == key(false)
}

fn unmarked(mut path: Vec<Link>) -> Vec<Link> {
    for link in &mut path {
        link.may_be_hidden = false;
    }
    path
}

/// Changes a probe that the root sends to the node of `task`.
pub(super) fn on_way_down<L, M>(task: &Task<L, M>, probe: &mut Probe) -> Result<(), String> {
    if task.names == Names::Visible {
        return Ok(());
    }
    probe.hide(|_, _| true);

    let leaks = |link: &&Link| link.may_be_hidden && is_named(link) && *link != probe.at();
    match probe.path.iter().find(leaks) {
        Some(link) => Err(format!("a hidden name is sent: {link:?}")),
        None => Ok(()),
    }
}

/// Changes a probe that the node of `task` sends to the root.
pub(super) fn on_way_up<L, M>(task: &Task<L, M>, probe: &mut Probe) {
    if task.version == Version::Unmarked {
        probe.path = unmarked(core::mem::take(&mut probe.path));
    }
}

/// The paths that a node of 0.1.6 has received for its own probes, with each probe's number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ReturnedPaths(Vec<(u64, Vec<Link>)>);

impl ReturnedPaths {
    /// Checks that the stricter comparisons of 0.1.6 give the same results for a received probe.
    pub(super) fn check(&mut self, node: usize, probe: &Probe) -> Result<(), String> {
        let path = unmarked(probe.path.clone());
        let is_own = |link: &Link| link.request.party == born(node).party;
        if path.iter().any(|link| is_own(link) && !is_named(link)) {
            return Err(format!("node {node} cannot recognize its edge: {path:?}"));
        }
        if probe.initiator() != Some(born(node)) {
            return Ok(());
        }

        let returned = (probe.number, path);
        match probe.again {
            None if !self.0.contains(&returned) => self.0.push(returned),
            Some(place) if place as usize + 1 == probe.path.len() => {
                if !self.0.contains(&returned) {
                    return Err(format!("node {node} sent another path than {returned:?}"));
                }
            }
            None | Some(_) => {}
        }
        Ok(())
    }
}
