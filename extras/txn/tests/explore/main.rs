//! A model checker that explores every interleaving of a few transactions. Servers crash between
//! any two steps, with or without losing the messages that they sent. Messages are lost, duplicated
//! and reordered, and clients withdraw their transactions.
//!
//! In every state, the explorer checks that:
//!
//! * no transaction is applied twice,
//! * no transaction is applied if its client received a refusal, and
//! * a final state is reachable.
//!
//! In every final state, it checks that:
//!
//! * each transaction is applied at all of its servers or at none,
//! * every client knows its outcome and no object is locked, and
//! * all servers agree on one serial order of the transactions and of a reader of two objects.
//!
//! A failure prints the steps that led to it.

mod disk;
mod world;

use std::collections::HashMap;

use self::world::{Budget, Does, Plan, Scenario, World};

/// Maximum number of states. The search fails if it finds more.
const STATES_MAX: usize = 40_000_000;

/// Returns `true` if the scenarios that take minutes are enabled (`cargo xtask explore --long`).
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

/// Returns a transaction that writes at all of `servers`. The first server is the coordinator.
fn writes(servers: &[usize]) -> Plan {
    let does = servers.iter().map(|server| (*server, Does::Write));
    (servers[0], does.collect())
}

fn scenario(name: &'static str, servers: usize, transactions: Vec<Plan>) -> Scenario {
    Scenario {
        name,
        servers,
        transactions,
        ..Scenario::default()
    }
}

/// A stack frame of the depth-first search, for one state on the path from the initial state to the
/// current one.
struct Visit {
    world: World,
    /// The successor states that have not been visited yet.
    steps: Vec<(String, World)>,
    /// The state's index in the stack of Tarjan's algorithm, which holds the states whose strongly
    /// connected component is incomplete.
    place: usize,
    /// The lowest index on the stack of Tarjan's algorithm that is reachable from this state (its
    /// low-link value).
    back_to: usize,
    /// Whether this state is final, or leads to a state outside its strongly connected component.
    leads_on: bool,
}

/// Visits every state, and panics with a trace if a state violates a property.
///
/// Servers retransmit forever, so a deadlock appears as a cycle of states without an exit rather
/// than as a final state. Tarjan's algorithm finds such cycles. A state stays open until its
/// strongly connected component is complete.
fn explore(scenario: &Scenario) {
    // Maps each visited state to its index in the `open` stack, or to `None` once its strongly
    // connected component is complete.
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
            assert!(
                known.len() <= STATES_MAX,
                "{}: too many states",
                scenario.name
            );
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
                fail(scenario, "deadlock: a cycle of states has no exit", &way);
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
    println!(
        "{}: {} states, {ends} final states",
        scenario.name,
        known.len()
    );
    assert!(ends > 0, "{}: no final state was reached", scenario.name);
}

/// Panics with `what` and the names of the steps along `way`, one per line.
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
fn one_transaction_at_three_servers_with_two_crashes() {
    let budget = Budget { crashes: 2, ..CALM };
    explore(&Scenario {
        budget,
        ..scenario("two crashes", 3, vec![(1, writes(&[0, 1, 2]).1)])
    });
}

#[test]
fn one_transaction_with_one_fault_of_each_kind() {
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

/// Duplicate messages of a finished transaction arrive after the participant has discarded its
/// record.
#[test]
fn consecutive_transactions_with_duplicated_messages() {
    let budget = Budget { copies: 2, ..CALM };
    let at_the_other = || (0, vec![(1, Does::Write)]);
    explore(&Scenario {
        budget,
        ..scenario("late copies", 2, vec![at_the_other(), at_the_other()])
    });
}

/// Returns two transactions that write the same two objects and have different coordinators.
fn opposite(name: &'static str) -> Scenario {
    scenario(name, 2, vec![writes(&[0, 1]), writes(&[1, 0])])
}

#[test]
fn two_conflicting_transactions_with_a_reader() {
    explore(&Scenario {
        reads: Some((0, 1)),
        ..opposite("opposite")
    });
}

#[test]
fn two_conflicting_transactions_with_a_crash() {
    let budget = Budget { crashes: 1, ..CALM };
    explore(&Scenario {
        budget,
        is_patient: true,
        ..opposite("opposite, crash")
    });
}

#[test]
fn two_conflicting_transactions_with_lost_and_duplicated_messages() {
    let budget = Budget {
        losses: 1,
        copies: 1,
        ..CALM
    };
    explore(&Scenario {
        budget,
        ..opposite("opposite, lost and duplicated")
    });
}

#[test]
fn two_conflicting_transactions_with_a_withdrawal() {
    let budget = Budget {
        crashes: u8::from(is_long()),
        copies: 1,
        withdrawals: 1,
        ..CALM
    };
    explore(&Scenario {
        budget,
        is_patient: true,
        ..opposite("opposite, withdrawn")
    });
}

#[test]
fn two_conflicting_transactions_with_slow_storage() {
    let budget = Budget { crashes: 1, ..CALM };
    explore(&Scenario {
        budget,
        is_slow: true,
        is_patient: true,
        ..opposite("opposite, slow")
    });
}

/// A transaction that has locked one object may wait for the other while a third transaction's
/// changes are being applied to it. This is allowed only if no other request is queued.
#[test]
fn two_conflicting_transactions_behind_a_third_with_slow_storage() {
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
fn three_transactions_on_two_objects() {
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
fn three_transactions_conflicting_in_a_ring() {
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
fn three_server_transaction_conflicts_with_two_server_transaction() {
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
fn write_skew_is_prevented() {
    let budget = Budget { crashes: 1, ..CALM };
    let first = (0, vec![(0, Does::Write), (1, Does::Expect)]);
    let second = (1, vec![(1, Does::Write), (0, Does::Expect)]);
    explore(&Scenario {
        budget,
        ..scenario("skew", 2, vec![first, second])
    });
}

/// A record moves from one server to the other and back, so an inconsistent reader could miss it at
/// both servers.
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
