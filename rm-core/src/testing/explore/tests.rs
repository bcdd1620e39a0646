//! Tests that the explorer detects violations and reports a shortest trace.

use super::*;
use crate::id::{ResourceKey, TypeId};
use crate::resource::Lending;
use crate::testing::faulty::{CONFLICT_IS_LOOSE, SOUND, Semaphore, Units};

fn two_takers<const FAULT: u8>() -> Explorer<Semaphore<FAULT>> {
    let takes = |node| Client::at(node).acquire(Units(1)).release();
    Explorer::new(&Semaphore(2), Tree::star(2)).clients([takes(1), takes(2)])
}

#[test]
fn correct_type_passes_with_deterministic_state_count() -> Result<(), Violation> {
    let (first, second) = (two_takers::<SOUND>().run()?, two_takers::<SOUND>().run()?);
    assert_eq!((first.runs, first.deepest), (2, 8));
    assert_eq!(
        (first.states, first.transitions),
        (second.states, second.transitions)
    );
    Ok(())
}

#[test]
fn fences_distinguish_more_states() -> Result<(), Violation> {
    // A canceled request may or may not have been granted first. Only the fencing counter
    // distinguishes the two resulting states.
    let takes_all = |node| Client::at(node).acquire(Units(2));
    let clients = || two_takers::<SOUND>().client(takes_all(0).cancel());
    assert!(clients().with_fences().run()?.states > clients().run()?.states);
    Ok(())
}

#[test]
fn conflicting_holds_are_reported_with_shortest_trace() {
    let violation = two_takers::<CONFLICT_IS_LOOSE>()
        .run()
        .expect_err("both units are held concurrently");
    assert!(
        violation.what.starts_with("two conflicting holds at once"),
        "{violation}"
    );
    // The shortest trace has three steps per client: the client makes its request, the root
    // receives the want, and the client's node receives the grant.
    assert_eq!(violation.steps, 6, "{violation}");
    assert!(
        violation
            .trace
            .contains("root receives from L1: Want level Units(1)"),
        "{violation}"
    );
}

#[test]
fn exceeding_state_limit_is_a_violation() {
    let violation = two_takers::<SOUND>()
        .states_max(5)
        .run()
        .expect_err("the scenario exceeds the state limit");
    assert!(violation.what.contains("more than 5 states"), "{violation}");
    assert_eq!(violation.states, 6);
}

#[test]
#[should_panic(expected = "the script of client 2 does not release at the end")]
fn script_without_release_is_rejected() {
    let _ = two_takers::<SOUND>().client(Client::at(0).acquire(Units(1)));
}

#[test]
#[should_panic(expected = "names each request once")]
fn a_listed_order_must_name_every_request() {
    let _ = two_takers::<SOUND>()
        .orders(Orders::Listed(vec![vec![0, 0]]))
        .run();
}

/// Returns scenarios in which several owners are active concurrently.
fn busy_worlds() -> [Explorer<Semaphore<SOUND>>; 4] {
    let takes = |node, units| Client::at(node).acquire(Units(units)).release();
    let tries = |node, units| Client::at(node).try_acquire(Units(units)).release();
    let tree = Tree::root()
        .with("M", 0)
        .with("L1", 1)
        .with("L2", 1)
        .with("L3", 0);
    let three = Tree::star(3);
    let world = |tree: &Tree| Explorer::new(&Semaphore(2), tree.clone());
    [
        world(&three).clients([takes(1, 1), takes(2, 2), takes(3, 1)]),
        world(&three).clients([tries(1, 2), takes(2, 1).return_spare(), takes(0, 2)]),
        world(&tree).clients([takes(2, 2), takes(3, 1), takes(4, 1)]),
        world(&tree).clients([
            Client::at(2).acquire(Units(2)).cancel(),
            Client::at(1).acquire(Units(1)).convert(Units(2)).release(),
            tries(4, 1),
        ]),
    ]
}

#[test]
fn unlawful_type_yields_same_trace_with_and_without_reduction() {
    let found = |reduction| {
        let explorer = two_takers::<CONFLICT_IS_LOOSE>().reduction(reduction);
        explorer
            .run()
            .expect_err("both units are held concurrently")
    };
    assert_eq!(found(Reduction::None), found(Reduction::PersistentSets));
}

/// A resource type with consumable credit that issues the same units in every epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Quota;

impl ResourceType for Quota {
    type Credit = Units<SOUND>;
    type Level = Units<SOUND>;

    const LENDING: Lending = Lending::Consumable;

    const ID: TypeId = TypeId(2001);

    const NAME: &'static str = "quota";

    fn capital(&self, _key: &ResourceKey) -> Units<SOUND> {
        Units(2)
    }
}

#[test]
fn epoch_that_reissues_consumed_credit_is_detected() {
    let takes = Client::at(1).acquire(Units(1)).release();
    let explorer = Explorer::new(&Quota, Tree::star(1));
    explorer
        .clone()
        .client(takes.clone())
        .run()
        .expect("one epoch is enough");
    let violation = explorer.clients([takes.clone(), takes]).run();
    let violation = violation.expect_err("the second epoch issues the same units again");
    assert!(violation.what.contains("in two places"), "{violation}");
}

mod slow {
    use super::*;

    #[test]
    fn reduction_reaches_every_quiescent_state_with_fewer_states() -> Result<(), Violation> {
        for world in busy_worlds() {
            for policy in [Policy::Exact, Policy::Max] {
                let world = world.clone().policy(policy);
                let full = world.clone().reduction(Reduction::None).run()?;
                let reduced = world.run()?;
                assert_eq!(full.quiet, reduced.quiet, "{full}\n{reduced}");
                assert!(reduced.states < full.states, "{full}\n{reduced}");
            }
        }
        Ok(())
    }

    #[test]
    fn reduction_reaches_every_quiescent_state_with_fences() -> Result<(), Violation> {
        for world in busy_worlds() {
            let world = world.with_fences();
            let full = world.clone().reduction(Reduction::None).run()?;
            let reduced = world.run()?;
            assert_eq!(full.quiet, reduced.quiet, "{full}\n{reduced}");
        }
        Ok(())
    }

    #[test]
    fn merged_registers_change_state_count_without_violations() -> Result<(), Violation> {
        for world in busy_worlds() {
            let full = world.clone().reduction(Reduction::None).run()?;
            let merged = world.with_merged_registers().run()?;
            assert_ne!(full.states, merged.states);
        }
        Ok(())
    }
}
