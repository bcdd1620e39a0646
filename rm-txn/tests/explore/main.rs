//! The machine of transactions in every interleaving of a few of them: homes die between any two steps, with or without what
//! they said, messages are lost, come twice and overtake each other, and clients give up.
//!
//! In every state: no transaction is applied twice, and none whose client heard that it is refused; and some steps lead to an
//! end. In every end: each is applied everywhere or nowhere, all clients know, nothing is locked, and there is one order of all
//! transactions, and of a reader of two objects, that all homes agree on.
//!
//! A failure prints its run, step by step.

mod disk;
mod world;

use std::collections::HashMap;

use self::world::{Budget, Does, Plan, Scenario, World};

/// The search gives up after so many states.
const STATES_MAX: usize = 40_000_000;

/// Returns whether to add what takes minutes: `cargo xtask explore --long`.
fn is_long() -> bool {
    std::env::var_os("RM_EXPLORE").is_some()
}

const CALM: Budget = Budget {
    crashes: 0,
    losses: 0,
    copies: 0,
    withdrawals: 0,
    failed_writes: 0,
};

/// A transaction that writes at all of these homes, the first of which coordinates it.
fn writes(homes: &[usize]) -> Plan {
    let does = homes.iter().map(|home| (*home, Does::Write));
    (homes[0], does.collect())
}

fn scenario(name: &'static str, homes: usize, transactions: Vec<Plan>) -> Scenario {
    Scenario {
        name,
        homes,
        transactions,
        ..Scenario::default()
    }
}

/// A state on the way to the present one.
struct Visit {
    world: World,
    /// What can happen next, and was not looked at.
    steps: Vec<(String, World)>,
    /// Its place among the open states.
    place: usize,
    /// The first open state to which it leads back.
    back_to: usize,
    /// Whether it is an end, or leads to a state that never comes back to it.
    leads_on: bool,
}

/// Visits every state, and fails with the run that leads to a wrong one.
///
/// Homes say things again for ever, so a deadlock is no end but a circle that nothing leads out of. Tarjan's algorithm finds
/// it: a state stays open until all of the circles through it are known.
fn explore(scenario: &Scenario) {
    // The places of open states, and `None` for the others.
    let mut known = HashMap::new();
    let mut open = Vec::new();
    let mut way: Vec<Visit> = Vec::new();
    let mut ends = 0;
    let mut next = Some(World::new(scenario));
    loop {
        if let Some(world) = next.take() {
            let steps = world.steps(scenario, false);
            let is_end = steps.is_empty();
            ends += usize::from(is_end);
            let at_end = || is_end.then(|| world.wrong_at_end(scenario)).flatten();
            let wrong = world.wrong().or_else(at_end);
            known.insert(world.print(), Some(open.len()));
            way.push(Visit {
                steps,
                place: open.len(),
                back_to: open.len(),
                leads_on: is_end,
                world,
            });
            open.push(way[way.len() - 1].world.print());
            if let Some(what) = wrong {
                fail(scenario, &what, &way);
            }
            assert!(known.len() <= STATES_MAX, "{}: too many", scenario.name);
        }
        let Some(visit) = way.last_mut() else {
            break;
        };
        if let Some((_, world)) = visit.steps.pop() {
            match known.get(&world.print()) {
                Some(Some(place)) => visit.back_to = visit.back_to.min(*place),
                Some(None) => visit.leads_on = true,
                None => next = Some(world),
            }
            continue;
        }
        let (back_to, mut leads_on) = (visit.back_to, visit.leads_on);
        if back_to == visit.place {
            if !leads_on {
                fail(scenario, "deadlock: nothing leads out of a circle", &way);
            }
            known.extend(open.drain(back_to..).map(|print| (print, None)));
            leads_on = true;
        }
        way.pop();
        if let Some(before) = way.last_mut() {
            before.back_to = before.back_to.min(back_to);
            before.leads_on |= leads_on;
        }
    }
    println!("{}: {} states, {ends} ends", scenario.name, known.len());
    assert!(ends > 0, "{}: it ends", scenario.name);
}

/// Fails with what the steps from one state to the next are called, a line each.
fn fail(scenario: &Scenario, what: &str, way: &[Visit]) -> ! {
    let name = |pair: &[Visit]| {
        let [from, to] = pair else {
            return String::new();
        };
        let mut steps = from.world.steps(scenario, true).into_iter();
        let step = steps.find(|(_, world)| world.print() == to.world.print());
        step.map_or_else(String::new, |(name, _)| format!("  {name}\n"))
    };
    let run: String = way.windows(2).map(name).collect();
    panic!("{}: {what}, after\n{run}", scenario.name);
}

#[test]
fn one_transaction_at_three_homes_that_die_twice() {
    let budget = Budget { crashes: 2, ..CALM };
    explore(&Scenario {
        budget,
        ..scenario("two crashes", 3, vec![(1, writes(&[0, 1, 2]).1)])
    });
}

#[test]
fn one_transaction_to_which_everything_happens_once() {
    let budget = Budget {
        crashes: 1,
        losses: 1,
        copies: 1,
        withdrawals: 1,
        ..CALM
    };
    explore(&Scenario {
        budget,
        ..scenario("everything", 3, vec![(1, writes(&[0, 1, 2]).1)])
    });
}

#[test]
fn one_transaction_whose_writes_arrive_but_are_reported_as_failed() {
    let budget = Budget {
        failed_writes: 2,
        ..CALM
    };
    explore(&Scenario {
        budget,
        ..scenario("failed writes", 3, vec![(1, writes(&[0, 1, 2]).1)])
    });
}

/// Orders of a transaction that is over come late, when its participant has forgotten it.
#[test]
fn one_transaction_after_another_whose_messages_come_twice() {
    let budget = Budget { copies: 2, ..CALM };
    let at_the_other = || (0, vec![(1, Does::Write)]);
    explore(&Scenario {
        budget,
        ..scenario("late copies", 2, vec![at_the_other(), at_the_other()])
    });
}

/// Two that write the same two objects, and begin at opposite ends.
fn opposite(name: &'static str) -> Scenario {
    scenario(name, 2, vec![writes(&[0, 1]), writes(&[1, 0])])
}

#[test]
fn two_in_each_others_way_beside_a_reader() {
    explore(&Scenario {
        reads: Some((0, 1)),
        ..opposite("opposite")
    });
}

#[test]
fn two_in_each_others_way_at_homes_that_die() {
    let budget = Budget { crashes: 1, ..CALM };
    explore(&Scenario {
        budget,
        is_patient: true,
        ..opposite("opposite, crash")
    });
}

#[test]
fn two_in_each_others_way_whose_messages_are_lost_and_doubled() {
    let budget = Budget {
        losses: 1,
        copies: 1,
        ..CALM
    };
    explore(&Scenario {
        budget,
        ..opposite("opposite, lost and doubled")
    });
}

#[test]
fn two_in_each_others_way_whose_clients_give_up() {
    let budget = Budget {
        crashes: u8::from(is_long()),
        copies: 1,
        withdrawals: 1,
        ..CALM
    };
    explore(&Scenario {
        budget,
        is_patient: true,
        ..opposite("opposite, given up")
    });
}

#[test]
fn two_in_each_others_way_whose_changes_take_time() {
    let budget = Budget { crashes: 1, ..CALM };
    explore(&Scenario {
        budget,
        is_slow: true,
        is_patient: true,
        ..opposite("opposite, slow")
    });
}

/// A transaction that waits for the changes of the third may hold the other object only where nobody else waits.
#[test]
fn two_in_each_others_way_behind_a_third_whose_changes_take_time() {
    explore(&Scenario {
        is_slow: true,
        is_patient: true,
        ..scenario(
            "opposite, behind a third",
            2,
            vec![writes(&[0, 1]), writes(&[1, 0]), writes(&[0])],
        )
    });
}

#[test]
fn three_on_two_objects() {
    explore(&Scenario {
        is_slow: is_long(),
        is_patient: true,
        ..scenario(
            "three on two",
            2,
            vec![writes(&[0, 1]), writes(&[1, 0]), writes(&[1, 0])],
        )
    });
}

#[test]
fn a_ring_of_three() {
    explore(&Scenario {
        reads: Some((0, 2)),
        is_patient: true,
        ..scenario(
            "ring",
            3,
            vec![writes(&[0, 1]), writes(&[1, 2]), writes(&[2, 0])],
        )
    });
}

#[test]
fn a_wide_transaction_beside_a_narrow_one() {
    let crashes = u8::from(is_long());
    let budget = Budget { crashes, ..CALM };
    explore(&Scenario {
        budget,
        is_patient: true,
        ..scenario(
            "wide and narrow",
            3,
            vec![writes(&[2, 0, 1]), writes(&[0, 1])],
        )
    });
}

#[test]
fn each_of_two_expects_that_the_other_does_nothing() {
    let budget = Budget { crashes: 1, ..CALM };
    let first = (0, vec![(0, Does::Write), (1, Does::Expect)]);
    let second = (1, vec![(1, Does::Write), (0, Does::Expect)]);
    explore(&Scenario {
        budget,
        ..scenario("skew", 2, vec![first, second])
    });
}

/// A record moves from one server to the other and back, so both reads can find nothing.
#[test]
fn a_snapshot_is_consistent_while_objects_are_created_and_deleted() {
    let moves = |from, to| (0, vec![(from, Does::Delete), (to, Does::Write)]);
    explore(&Scenario {
        reads: Some((0, 1)),
        is_patient: true,
        ..scenario("deletions", 2, vec![moves(1, 0), moves(0, 1), moves(1, 0)])
    });
}

#[test]
fn a_successor_never_sees_a_late_write_take_effect() {
    let budget = Budget {
        crashes: 1,
        losses: 1,
        copies: 1,
        withdrawals: 1,
        ..CALM
    };
    explore(&Scenario {
        budget,
        is_fenced: true,
        ..scenario("fenced", 2, vec![writes(&[0, 1])])
    });
}

#[test]
fn concurrent_additions_report_distinct_sums_across_a_crash() {
    let adds = |first, second| (first, vec![(first, Does::Add), (second, Does::Add)]);
    explore(&Scenario {
        budget: Budget { crashes: 1, ..CALM },
        is_patient: true,
        ..scenario("additions", 2, vec![adds(0, 1), adds(1, 0)])
    });
}
