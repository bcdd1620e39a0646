//! Tests of the journal example, in which two holders are compatible only if they use the same
//! mode.

#[path = "../../../rm-net/examples/journal/mod.rs"]
mod journal;

use core::time::Duration;

use journal::{APPEND, Journal, READ};
use rm_core::policy::Policy;
use rm_core::testing::simulate::{Clients, DurationRange, Failure, Simulation, Tree};

const MS: Duration = Duration::from_millis(1);

#[test]
fn many_nodes_append_read_and_truncate() -> Result<(), Failure> {
    let journal = Journal { users: 8 };
    for tree in [Tree::star(6), Tree::chain(4), Tree::uniform(15, 2)] {
        for policy in [
            Policy::Exact,
            Policy::slice(4),
            Policy::Max,
            Policy::adaptive(4),
        ] {
            let any = |random: &mut rm_core::testing::random::Random| match random.below(8) {
                0 => Journal { users: 8 }.cut(),
                1..5 => APPEND,
                _ => READ,
            };
            let clients = Clients::everywhere()
                .each(2)
                .rounds(6)
                .thinking(DurationRange::between(MS, 20 * MS))
                .holding(DurationRange::between(MS / 10, 4 * MS))
                .asking(any)
                .trying(10)
                .cancelling(10, DurationRange::between(MS / 10, 20 * MS))
                .returning_spare(10)
                .converting(30, move |random, _| any(random));
            Simulation::new(&journal, tree.clone())
                .policy(policy)
                .delay(DurationRange::heavy_tail(MS / 10, 100 * MS))
                .clients(clients)
                .run()?;
        }
    }
    Ok(())
}
