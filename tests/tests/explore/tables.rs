//! Scenarios of a conflict table with several class groups.

use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::testing::explore::{Client, Explorer, Orders, Tree};
use rm_core::testing::verify::{Failed, verify_table};
use rm_tests::chain::Link::{A, B, C, D, E};
use rm_tests::chain::{Chain, Link};
use rm_tests::exploration::is_long;

type Script = Client<<Chain as ResourceType>::Credit>;

fn then(client: Script, mode: Link) -> Script {
    let level: <Chain as ResourceType>::Level = mode.into();
    client
        .acquire(level.amount)
        .in_classes(level.classes())
        .release()
}

fn takes(node: usize, mode: Link) -> Script {
    then(Client::at(node), mode)
}

#[test]
fn table_passes_verification() -> Result<(), Failed> {
    println!("{}", verify_table(Chain)?);
    Ok(())
}

/// `A` needs the class that `B` left behind to change, while it also waits for `E`.
#[test]
fn class_changes_while_a_request_waits_for_other_credit() {
    let relay = Tree::root().with("M", 0).with("L1", 1).with("L2", 0);
    let scenarios = [
        (
            Tree::star(2),
            [then(takes(1, B), A), takes(2, E), takes(0, C)],
        ),
        (
            Tree::star(2),
            [takes(1, A), then(takes(2, B), E), takes(1, C)],
        ),
        (Tree::star(3), [takes(1, B), takes(2, C), takes(3, D)]),
        (
            relay.clone(),
            [then(takes(2, B), A), takes(3, E), takes(1, C)],
        ),
    ];
    for (tree, clients) in scenarios {
        // Slices in a tree with a relay have six million states.
        let slices = (is_long() || tree != relay).then_some(Policy::slice(4));
        for policy in [Policy::Exact, Policy::Max].into_iter().chain(slices) {
            let explorer = Explorer::new(&Chain, tree.clone())
                .policy(policy)
                .orders(Orders::All)
                .clients(clients.clone())
                .with_fences();
            let report = explorer
                .run()
                .unwrap_or_else(|violation| panic!("{violation}"));
            println!("{policy:?}: {} states", report.states);
            assert!(report.states > 100);
        }
    }
}
