//! Tests of the pool example, in which a client borrows arbitrary idle items from a numbered set
//! and returns them after use.

#[path = "../../../rm-net/examples/pool/mod.rs"]
mod pool;

use pool::Pool;
use rm_core::policy::Policy;
use rm_core::testing::explore::{Client, Explorer, Tree, Violation};
use rm_types::Ids;

/// The first client keeps using the lowest-numbered item, which the creditor would otherwise recall
/// first.
#[test]
fn idle_item_is_returned_while_another_is_in_use() -> Result<(), Violation> {
    for policy in [Policy::Exact, Policy::Max] {
        let had_four_and_uses_one = Client::at(1)
            .acquire(Ids::range(0, 4))
            .reduce(Ids::range(0, 1))
            .release();
        let wants_any = Client::at(2).acquire(Ids::range(0, 1)).release();
        Explorer::new(&Pool { gpus: 4 }, Tree::star(2))
            .policy(policy)
            .clients([had_four_and_uses_one, wants_any])
            .run()?;
    }
    Ok(())
}
