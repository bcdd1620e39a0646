//! Any so many of a set of things with names, given back after use: what is idle serves, whatever is in use beside it.

#[path = "../../../rm-net/examples/pool/mod.rs"]
mod pool;

use pool::Pool;
use rm_core::policy::Policy;
use rm_core::testing::explore::{Client, Explorer, Tree, Violation};
use rm_types::Ids;

/// The first uses the lowest, which is what the creditor thinks of first when it asks for any.
#[test]
fn one_that_is_idle_is_given_up_though_another_is_in_use() -> Result<(), Violation> {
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
