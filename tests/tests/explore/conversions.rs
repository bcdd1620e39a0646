//! Conversions that wait for each other. The explorer checks that a conversion is denied only if
//! it is part of a cycle, and that no cycle remains.

use rm_core::policy::Policy;
use rm_core::resource::ResourceType;
use rm_core::testing::explore::{Client, Tree};
use rm_dlm::Mode::{Cr, Cw, Ex, Nl, Pr, Pw};
use rm_tests::exploration::{Family, scenario, some_orders};
use rm_tests::six_mode::SIX_MODES;

use crate::six_mode::{asks, changes, converts, takes};
use crate::{L1, L2, L3, ROOT, tree};

rm_core::lock_type! {
    /// Three compatible modes, and for each of them a mode that conflicts with it alone.
    struct Ring { id: 6_201, name: "ring" }
    enum Seat {
        A: read, conflicts [NotA];
        B: read, conflicts [NotB];
        C: read, conflicts [NotC];
        NotA: write, conflicts [A];
        NotB: write, conflicts [B];
        NotC: write, conflicts [C];
    }
}

fn moves(node: usize, from: Seat, to: Seat) -> Client<<Ring as ResourceType>::Credit> {
    let [from, to]: [<Ring as ResourceType>::Level; 2] = [from.into(), to.into()];
    let holder = Client::at(node)
        .acquire(from.amount)
        .in_classes(from.classes());
    holder.convert(to.amount).in_classes(to.classes()).release()
}

#[test]
fn conversion_passes_an_older_one_that_waits_for_its_hold() {
    let two = &Tree::star(2);
    let canceled = converts(asks(Client::at(1), Cr), Ex).cancel().release();
    let scenarios = [
        scenario(
            "to the class of the older one",
            two,
            [changes(1, Cr, Cw), changes(2, Pr, Cw)],
        ),
        scenario(
            "before an exclusive conversion",
            two,
            [changes(1, Cr, Ex), changes(2, Cr, Pr)],
        ),
        scenario("on one node", two, [changes(1, Cr, Ex), changes(1, Cr, Cw)]),
        scenario(
            "at the root",
            two,
            [changes(1, Nl, Ex), changes(ROOT, Pr, Pw)],
        ),
        scenario(
            "the older one is canceled",
            two,
            [canceled, changes(2, Pr, Pw)],
        ),
        scenario(
            "through a relay",
            &tree(),
            [changes(L1, Cr, Ex), changes(L3, Cr, Pr)],
        ),
        scenario(
            "below a relay",
            &tree(),
            [changes(L1, Cr, Cw), changes(L2, Pr, Cw)],
        ),
    ];
    let family = Family::new("conversions that pass", &SIX_MODES);
    family.explore(&scenarios);
    family
        .with_merged_registers()
        .with_fences()
        .explore(&scenarios);
}

#[test]
fn conversion_that_has_passed_waits_for_a_third_holder() {
    let clients = [changes(1, Cr, Cw), changes(2, Pr, Cw), takes(ROOT, Pr)];
    Family::new("conversions that pass and wait", &SIX_MODES)
        .policies([Policy::Exact, Policy::Max])
        .orders(some_orders())
        .explore(&[scenario("a third holder", &Tree::star(2), clients)]);
}

#[test]
fn three_conversions_fail_only_in_a_cycle() {
    use Seat::{A, B, C, NotA, NotB, NotC};
    let two = &Tree::star(2);
    let ring = |last| [moves(1, A, NotB), moves(2, B, NotC), moves(ROOT, C, last)];
    Family::new("three conversions", &Ring)
        .policies([Policy::Exact])
        .orders(some_orders())
        .explore(&[
            scenario("a cycle", two, ring(NotA)),
            scenario("a chain", two, ring(A)),
        ]);
}
