//! A check that unrelated timers hide no bug.
//!
//! The check repeats each failing search several times, so the fast target `models` omits it.

use std::rc::Rc;
use std::time::Duration;

use rm_loom::app::{Failure, Model, Report, World};
use tokio::time::{interval, sleep};

const PERIOD: Duration = Duration::from_millis(700);

/// A task that has nothing to do with the rest of its scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ticker {
    /// A background task that sleeps, and writes to its own row.
    Heartbeat,
    /// A task of `tokio::spawn` that only awaits an interval.
    Spawned,
}

impl Ticker {
    pub(crate) const ALL: [Self; 2] = [Self::Heartbeat, Self::Spawned];

    pub(crate) fn add_to(self, world: &World) {
        let node = world.node("ticker");
        match self {
            Self::Heartbeat => {
                let beats = world.shared("beats", 0);
                node.spawn_background(async move |_| {
                    loop {
                        sleep(PERIOD).await;
                        beats.send_update(|beats| *beats += 1).await;
                    }
                });
            }
            Self::Spawned => drop(tokio::spawn(async {
                let mut ticks = interval(PERIOD);
                loop {
                    ticks.tick().await;
                }
            })),
        }
    }
}

pub(crate) trait Verdict {
    /// Like [`Model::explore`], but asserts that a failing model also fails with each ticker.
    fn verdict(&self, scenario: impl Fn(&World) + 'static) -> Result<Report, Failure>;
}

impl Verdict for Model {
    fn verdict(&self, scenario: impl Fn(&World) + 'static) -> Result<Report, Failure> {
        let scenario = Rc::new(scenario);
        let explore = |ticker: Option<Ticker>| {
            let scenario = Rc::clone(&scenario);
            self.explore(move |world| {
                scenario(world);
                if let Some(ticker) = ticker {
                    ticker.add_to(world);
                }
            })
        };

        let verdict = explore(None);
        if verdict.is_err() && env!("CARGO_CRATE_NAME") != "models" {
            for ticker in Ticker::ALL {
                if let Ok(report) = explore(Some(ticker)) {
                    panic!("{ticker:?} hides a bug: {report}");
                }
            }
        }
        verdict
    }
}
