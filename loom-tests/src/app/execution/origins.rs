//! The nodes on which the tasks of `tokio::spawn` were spawned.
//!
//! Tokio does not report a spawn, but it takes its task IDs from one counter. Whenever the running
//! node changes, the model therefore takes an ID itself. A task belongs to the *period* between the
//! two IDs that surround its own.
//!
//! The scenario runs on no node. Its tasks belong to the node that it has just named, as in
//! `Service::start(world.node("web").client())`, unless it has named several.

use std::collections::BTreeSet;

use tokio::task::{Id, LocalSet};

use super::Execution;
use crate::app::ids::NodeId;

#[derive(Debug, Default)]
pub(super) struct Origins {
    /// The periods that have ended, in order.
    periods: Vec<Period>,
    /// The node of the current period, if it is known.
    current: Option<NodeId>,
    /// `None` after the scenario has returned.
    scenario: Option<ScenarioOrigins>,
    /// The owner of the tasks that only take an ID.
    markers: Option<LocalSet>,
}

#[derive(Debug)]
struct Period {
    /// An ID that is higher than those of the period's tasks.
    end: Id,
    node: Option<NodeId>,
}

#[derive(Debug, Default)]
struct ScenarioOrigins {
    /// The nodes that the scenario has named since it last added or spawned a task.
    named: BTreeSet<NodeId>,
    /// The number of tasks that the scenario has spawned in earlier periods.
    spawned: usize,
}

impl Origins {
    /// Creates the state of an execution whose scenario is about to run.
    pub(super) fn new() -> Self {
        Self {
            scenario: Some(ScenarioOrigins::default()),
            ..Self::default()
        }
    }

    fn end_period(&mut self, node: Option<NodeId>) {
        let end = self
            .markers
            .get_or_insert_default()
            .spawn_local(async {})
            .id();
        self.periods.push(Period { end, node });
    }

    /// Ends the period if the scenario has spawned a task in it. `alive` counts all spawned tasks.
    fn update_scenario(&mut self, alive: usize) -> Option<&mut ScenarioOrigins> {
        let scenario = self.scenario.as_mut()?;
        if core::mem::replace(&mut scenario.spawned, alive) < alive {
            let mut named = core::mem::take(&mut scenario.named);
            let only = if named.len() == 1 {
                named.pop_first()
            } else {
                None
            };
            self.end_period(only);
        }
        self.scenario.as_mut()
    }
}

impl Execution {
    /// Records a call of `World::node`.
    pub(in crate::app) fn on_node_named(&self, node: NodeId) {
        if let Some(scenario) = self
            .origins
            .borrow_mut()
            .update_scenario(self.clock.alive_tasks())
        {
            scenario.named.insert(node);
        }
    }

    /// Records a call of `Node::spawn` or `Node::spawn_background`.
    pub(in crate::app) fn on_task_added(&self) {
        if let Some(scenario) = self
            .origins
            .borrow_mut()
            .update_scenario(self.clock.alive_tasks())
        {
            scenario.named.clear();
        }
    }

    pub(super) fn on_scenario_end(&self) {
        let mut origins = self.origins.borrow_mut();
        origins.update_scenario(self.clock.alive_tasks());
        origins.scenario = None;
    }

    /// Returns the node whose code is running, if it is known.
    pub(super) fn running_node(&self) -> Option<NodeId> {
        self.origins.borrow().current
    }

    /// Attributes the tasks that are spawned from now on to `node`.
    pub(super) fn set_running_node(&self, node: Option<NodeId>) {
        let mut origins = self.origins.borrow_mut();
        let previous = core::mem::replace(&mut origins.current, node);
        if previous != node && self.clock.alive_tasks() > 0 {
            origins.end_period(previous);
        }
    }

    /// Returns the node on which the task `id` was spawned, if it is known.
    pub(super) fn origin_of(&self, id: Id) -> Option<NodeId> {
        if self.nodes.borrow().len() == 1 {
            return NodeId::in_order().next();
        }

        let origins = self.origins.borrow();
        let index = origins.periods.partition_point(|period| period.end < id);
        let period = origins.periods.get(index);
        period.map_or(origins.current, |period| period.node)
    }
}
