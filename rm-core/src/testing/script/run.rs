//! The interpreter that runs scripts on a test cluster.

use core::cmp::Ordering;
use core::fmt;
use std::thread;

use super::step::{self, DenialReason, Expectation, Place, Rank, Row, Step};
use super::{Failure, Marked, Script};
use crate::credit::{Credit, Level as _};
use crate::error::Denied;
use crate::id::Note;
use crate::message::Blocker;
use crate::resource::ResourceType;
use crate::testing::cluster::{Age, Asked, Cluster, Options, Outcome};

/// The expected and actual state at a failed step.
struct Mismatch {
    expected: String,
    found: String,
}

/// Runs a script until it ends or a step fails.
pub(super) fn run<T: ResourceType>(script: &Script<T>) -> Result<Cluster<T>, Failure> {
    let mut play = ScriptRun {
        script,
        cluster: Cluster::new(&script.resource_type, script.tree.clone(), script.policy),
        asked: Vec::new(),
        arrived: 0,
    };
    let mut mark = Mark(Marked {
        text: script.text.clone(),
        line: 0,
    });
    for placed in &script.steps {
        mark.0.line = placed.line;
        if let Err(Mismatch { expected, found }) = play.step(&placed.step) {
            return Err(Failure {
                line: placed.line,
                expected,
                found,
                script: mark.0.clone(),
                books: play.cluster.to_string(),
            });
        }
    }
    Ok(play.cluster)
}

/// A guard that prints the current script position if an invariant check panics.
struct Mark(Marked);

impl Drop for Mark {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("an invariant was violated here:\n\n{}", self.0);
        }
    }
}

/// The state of a running script.
struct ScriptRun<'a, T: ResourceType> {
    script: &'a Script<T>,
    cluster: Cluster<T>,
    /// The requests made so far.
    asked: Vec<Asked>,
    /// Number of messages delivered since the script last asserted the message count.
    arrived: usize,
}

impl<T: ResourceType> ScriptRun<'_, T> {
    fn step(&mut self, step: &Step<T>) -> Result<(), Mismatch> {
        match step {
            Step::Acquire { node, ask, options } => self.acquire(*node, ask, options)?,
            Step::Books(rows) => self.ledgers(rows)?,
            Step::Cache { node, credit } => self.cache(*node, credit)?,
            Step::Cancel(request) => {
                self.check_waits(*request)?;
                self.cluster.cancel(self.asked[*request]);
            }
            Step::Convert {
                request,
                to,
                patience: wait_mode,
            } => {
                self.check_holds(*request)?;
                self.check_does_not_wait(*request)?;
                let asked = self.asked[*request];
                self.cluster.convert(asked, to.clone(), *wait_mode);
            }
            Step::Deliver { from, to } => {
                if self.cluster.in_flight(*from, *to) == 0 {
                    let (from, to) = (self.node(*from), self.node(*to));
                    let expected = format!("a message is in flight from {from} to {to}");
                    return Err(unmet(expected, "there is none"));
                }
                self.cluster.deliver(*from, *to);
                self.arrived += 1;
            }
            Step::DeliverAll => self.arrived += self.cluster.deliver_all(),
            Step::Expect(expectation) => self.expect(expectation)?,
            Step::LoseSession(node) => self.cluster.lose(*node),
            Step::Pass(duration) => self.cluster.advance(*duration),
            Step::Reduce { request, keep } => self.reduce(*request, keep)?,
            Step::Release(request) => {
                self.check_holds(*request)?;
                self.cluster.release(self.asked[*request]);
            }
            Step::ReturnSpare(node) => self.cluster.return_spare(*node),
            Step::Settle => self.arrived += self.cluster.settle(),
            Step::ShutDown(node) => self.cluster.shut_down(*node),
            Step::GracefulShutdown(node) => self.cluster.shut_down_gracefully(*node),
        }
        Ok(())
    }

    fn acquire(
        &mut self,
        node: usize,
        ask: &T::Level,
        options: &step::Options,
    ) -> Result<(), Mismatch> {
        let options = Options {
            patience: options.patience,
            age: self.age(options.rank)?,
            label: Some(self.script.requests[self.asked.len()].clone()),
            group: options.group,
            gives_way: options.gives_way,
        };
        let asked = self.cluster.request(node, ask.clone(), options);
        self.asked.push(asked);
        Ok(())
    }

    fn age(&self, rank: Rank) -> Result<Age, Mismatch> {
        Ok(match rank {
            Rank::AsOldAs(other) => Age::AsOldAs(self.asked[other]),
            Rank::OlderThan(other) => {
                let asked = self.asked[other];
                if !self.cluster.can_be_older(asked) {
                    let expected =
                        format!("one more request is older than {}", self.request(other));
                    return Err(unmet(expected, "no timestamp is free for it"));
                }
                Age::OlderThan(asked)
            }
            Rank::Youngest => Age::Youngest,
        })
    }

    fn cache(&mut self, node: usize, credit: &T::Credit) -> Result<(), Mismatch> {
        self.cluster.settle();
        let asked = self.cluster.acquire(node, T::Level::of(credit));
        self.cluster.settle();
        if !self.cluster.holds(asked) {
            let expected = format!("{} can have {credit:?}", self.node(node));
            return Err(unmet(expected, self.describe(asked)));
        }
        self.cluster.release(asked);
        self.cluster.settle();
        Ok(())
    }

    fn reduce(&mut self, request: usize, keep: &T::Credit) -> Result<(), Mismatch> {
        self.check_holds(request)?;
        self.check_does_not_wait(request)?;
        let held = self.cluster.held(self.asked[request]);
        if !held.covers(keep) {
            let expected = format!("{} has {keep:?} to keep", self.request(request));
            return Err(unmet(expected, format!("it holds {held:?}")));
        }
        self.cluster.reduce(self.asked[request], keep);
        Ok(())
    }

    fn check_holds(&self, request: usize) -> Result<(), Mismatch> {
        self.check(self.cluster.holds(self.asked[request]), request, "holds")
    }

    fn check_waits(&self, request: usize) -> Result<(), Mismatch> {
        self.check(self.cluster.waits(self.asked[request]), request, "waits")
    }

    fn check_does_not_wait(&self, request: usize) -> Result<(), Mismatch> {
        let is_met = !self.cluster.waits(self.asked[request]);
        self.check(is_met, request, "has no conversion in progress")
    }

    fn check(&self, is_met: bool, request: usize, what: &str) -> Result<(), Mismatch> {
        if is_met {
            return Ok(());
        }
        let expected = format!("{} {what}", self.request(request));
        Err(unmet(expected, self.describe(self.asked[request])))
    }

    fn expect(&mut self, expectation: &Expectation<T::Credit>) -> Result<(), Mismatch> {
        match expectation {
            Expectation::Behind { request, other } => self.behind(*request, *other),
            Expectation::Denied { request, why } => {
                let denial = self.cluster.denial(self.asked[*request]);
                let is_met = denial.is_some_and(|denied| is(denied, *why));
                self.check(is_met, *request, &format!("is denied: {why:?}"))
            }
            Expectation::Granted(requests) => self.granted(requests),
            Expectation::Holds { request, credit } => {
                self.check_holds(*request)?;
                let held = self.cluster.held(self.asked[*request]);
                let is_met = credit.as_ref().is_none_or(|credit| *credit == held);
                self.check(is_met, *request, &format!("holds {credit:?}"))
            }
            Expectation::Lost(request) => {
                let outcome = self.cluster.outcome(self.asked[*request]);
                self.check(matches!(outcome, Outcome::Lost(_)), *request, "is lost")
            }
            Expectation::Leaving { node, was_told } => {
                let found = self.cluster.take_leaving(*node) > 0;
                let what = format!(
                    "whether {} is notified that credit is being returned is",
                    self.node(*node)
                );
                same(&what, was_told, &found)
            }
            Expectation::Messages(count) => {
                let arrived = core::mem::take(&mut self.arrived);
                same("the number of delivered messages is", count, &arrived)
            }
            Expectation::Place {
                node,
                place,
                credit,
            } => {
                let ledgers = self.cluster.ledgers(*node);
                let found = match place {
                    Place::Borrowed => ledgers.borrowed,
                    Place::Cached => ledgers.cached,
                    Place::Held => ledgers.held,
                    Place::Lent => ledgers.lent,
                };
                same(
                    &format!("{place:?} at {} is", self.node(*node)),
                    credit,
                    &found,
                )
            }
            Expectation::Recalled { node, is_recalled } => {
                let found = self.cluster.is_recalled(*node);
                let what = format!("whether {} is recalled is", self.node(*node));
                same(&what, is_recalled, &found)
            }
            Expectation::ShutdownComplete { node, is_done } => {
                let found = self.cluster.is_shutdown_complete(*node);
                let what = format!("the graceful shutdown status of {} is", self.node(*node));
                same(&what, is_done, &found)
            }
            Expectation::Tokens { first, is, second } => self.tokens(*first, *is, *second),
            Expectation::Notified { request, of } => {
                let found = self.cluster.take_notices(self.asked[*request]);
                let found = self.names(&self.numbers(&found));
                let what = format!("{} is notified of", self.request(*request));
                same(&what, &self.names(of), &found)
            }
            Expectation::Waits(request) => self.check_waits(*request),
        }
    }

    fn behind(&self, request: usize, other: usize) -> Result<(), Mismatch> {
        let blockers: &[Blocker] = match self.cluster.denial(self.asked[request]) {
            Some(
                Denied::Busy { blockers }
                | Denied::Timeout { blockers, .. }
                | Denied::WouldDeadlock { blockers },
            ) => blockers,
            _ => &[],
        };
        let labels = blockers
            .iter()
            .filter_map(|blocker| blocker.note.as_deref());
        let labels: Vec<_> = labels.map(|Note { label, .. }| label.as_str()).collect();
        if labels.contains(&self.request(other)) {
            return Ok(());
        }
        let (request, other) = (self.request(request), self.request(other));
        let expected = format!("{request} is denied because of {other}");
        Err(unmet(expected, format!("its blockers are {labels:?}")))
    }

    fn granted(&self, requests: &[usize]) -> Result<(), Mismatch> {
        let mut found = Vec::new();
        let all = self.numbers(self.cluster.granted()).into_iter();
        for request in all.filter(|request| requests.contains(request)) {
            // A request is granted again each time it is converted. Keep only its last grant.
            found.retain(|&other| other != request);
            found.push(request);
        }
        let what = "these are granted in this order:";
        same(what, &self.names(requests), &self.names(&found))
    }

    /// Returns the numbers that the script uses for the given requests, skipping unnamed requests.
    fn numbers(&self, asked: &[Asked]) -> Vec<usize> {
        let number = |one: &Asked| self.asked.iter().position(|known| known == one);
        asked.iter().filter_map(number).collect()
    }

    fn names(&self, requests: &[usize]) -> Vec<&str> {
        requests.iter().map(|&one| self.request(one)).collect()
    }

    fn tokens(&self, first: usize, is: Ordering, second: usize) -> Result<(), Mismatch> {
        let fence = |request: usize| self.cluster.fence(self.asked[request]);
        if let (Some(one), Some(other)) = (fence(first), fence(second))
            && one.cmp(&other) == is
        {
            return Ok(());
        }
        let expected = format!(
            "the token of {} is {is:?} compared with the token of {}",
            self.request(first),
            self.request(second)
        );
        Err(unmet(
            expected,
            format!("they are {:?} and {:?}", fence(first), fence(second)),
        ))
    }

    /// Compares each node's credit balances with the expected ones. A balance that the script omits
    /// must be empty.
    fn ledgers(&self, rows: &[Row<T::Credit>]) -> Result<(), Mismatch> {
        for node in 0..self.cluster.size() {
            let empty = T::Credit::empty();
            let row = rows.iter().find(|row| row.node == node);
            let said = row.map_or([&empty; 3], |row| [&row.cached, &row.held, &row.lent]);
            let ledgers = self.cluster.ledgers(node);
            let found = [&ledgers.cached, &ledgers.held, &ledgers.lent];
            let what = format!("cached, held and lent at {} are", self.node(node));
            same(&what, &said, &found)?;
        }
        Ok(())
    }

    fn describe(&self, asked: Asked) -> String {
        let held = self.cluster.held(asked);
        let converts = match self.cluster.conversion(asked) {
            None => String::new(),
            Some(Outcome::Denied(why)) => format!(", and its conversion was denied: {why}"),
            Some(Outcome::Waits) => ", and its conversion waits".into(),
            Some(Outcome::Holds | Outcome::Lost(_) | Outcome::Over) => {
                ", and its conversion has ended".into()
            }
        };
        match self.cluster.outcome(asked) {
            Outcome::Denied(why) => format!("it was denied: {why}"),
            Outcome::Holds => format!("it holds {held:?}{converts}"),
            Outcome::Lost(why) => format!("it was lost: {why}"),
            Outcome::Over => "it has already ended".into(),
            Outcome::Waits => "it waits".into(),
        }
    }

    fn node(&self, node: usize) -> &str {
        self.cluster.tree().name(node)
    }

    fn request(&self, request: usize) -> &str {
        &self.script.requests[request]
    }
}

fn is(denied: &Denied, why: DenialReason) -> bool {
    match denied {
        Denied::Busy { .. } => why == DenialReason::Busy,
        Denied::Refused => why == DenialReason::Refused,
        Denied::ShuttingDown => why == DenialReason::Shutdown,
        Denied::Timeout { .. } => why == DenialReason::Timeout,
        Denied::WouldDeadlock { .. } => why == DenialReason::Deadlock,
        // Test owners have no access rules, and all use the same resource type.
        Denied::NotAllowed { .. } | Denied::Unlike { .. } => false,
        // `InCircle` and `Lost` never occur here. Only the runtime produces them, when it reports
        // an outcome to a caller.
        Denied::InCircle { .. } | Denied::Lost(_) => false,
    }
}

fn same<V: PartialEq + fmt::Debug>(what: &str, expected: &V, found: &V) -> Result<(), Mismatch> {
    if expected == found {
        return Ok(());
    }
    Err(unmet(
        format!("{what} {expected:?}"),
        format!("found {found:?}"),
    ))
}

fn unmet(expected: impl Into<String>, found: impl Into<String>) -> Mismatch {
    Mismatch {
        expected: expected.into(),
        found: found.into(),
    }
}
