//! Hidden aliases for renamed methods of the testing tools.

use core::time::Duration;

use crate::credit::CompatibilityClass;
use crate::resource::ResourceType;
use crate::testing::cluster::{Cluster, Ledgers};
use crate::testing::coordinator::Coordinator;
use crate::testing::explore::Client;
use crate::testing::simulate::Simulation;
use crate::time::Time;

impl<T: ResourceType> Cluster<T> {
    #[doc(hidden)]
    pub fn wind_up(&mut self, node: usize) {
        self.shut_down_gracefully(node)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_wound_up(&self, node: usize) -> bool {
        self.is_shutdown_complete(node)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn under_way(&self, from: usize, to: usize) -> usize {
        self.in_flight(from, to)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn books(&self, node: usize) -> Ledgers<T::Credit> {
        self.ledgers(node)
    }
}

impl<T: Clone> Coordinator<T> {
    #[doc(hidden)]
    pub fn mend(&mut self, now: Time, client: usize) {
        self.repair(now, client)
    }
}

impl<C> Client<C> {
    #[doc(hidden)]
    #[must_use]
    pub fn wind_up(self) -> Self {
        self.shut_down_gracefully()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn in_colour(self, of: CompatibilityClass) -> Self {
        self.in_class(of)
    }
}

impl<T: ResourceType> Simulation<T> {
    #[doc(hidden)]
    pub fn winding_up(self, node: usize, after: Duration) -> Self {
        self.shutting_down(node, after)
    }
}
