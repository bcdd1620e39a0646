//! Explorations of the six-mode lock, covering compatibility classes and conversions that can
//! deadlock.

use std::sync::Arc;

use rm_core::id::{Class, Incarnation, LoanId, Order, PeerId, Stamp, Token};
use rm_core::owner::effect::{Effect, Effects};
use rm_core::owner::{Owner, Precedence, Request, Settings};
use rm_core::policy::Policy;
use rm_core::testing::explore::{Client, Explorer, Orders, Report, Tree};
use rm_core::time::Time;
use rm_dlm::{DlmType, Mode, Shares};
use rm_tests::exploration::{Family, Scenario, is_long, scenario, some_orders};
use rm_tests::six_mode::{CAPITAL, SIX_MODES};

use crate::{L1, L2, L3, M, ROOT, tree};

type Script = Client<Shares>;

pub(crate) fn asks(client: Script, mode: Mode) -> Script {
    in_class_of(client.acquire(mode.shares(&CAPITAL)), mode)
}

pub(crate) fn converts(client: Script, to: Mode) -> Script {
    in_class_of(client.convert(to.shares(&CAPITAL)), to)
}

fn in_class_of(client: Script, mode: Mode) -> Script {
    match mode.compatibility_class() {
        Some(class) => client.in_class(class),
        None => client,
    }
}

pub(crate) fn takes(node: usize, mode: Mode) -> Script {
    asks(Client::at(node), mode).release()
}

fn tries(node: usize, mode: Mode) -> Script {
    in_class_of(Client::at(node).try_acquire(mode.shares(&CAPITAL)), mode).release()
}

fn cancels(node: usize, mode: Mode) -> Script {
    asks(Client::at(node), mode).cancel()
}

pub(crate) fn changes(node: usize, from: Mode, to: Mode) -> Script {
    converts(asks(Client::at(node), from), to).release()
}

fn reduces(node: usize, from: Mode, to: Mode) -> Script {
    asks(Client::at(node), from)
        .reduce(to.shares(&CAPITAL))
        .release()
}

fn family(name: &'static str) -> Family<'static, DlmType> {
    Family::new(name, &SIX_MODES)
}

/// Returns scenarios in which the compatibility class changes in a star with two leaves.
fn in_a_star() -> Vec<Scenario<DlmType>> {
    let two = &Tree::star(2);
    vec![
        scenario(
            "a protected read against a concurrent write",
            two,
            [takes(1, Mode::Pr), takes(2, Mode::Cw)],
        ),
        scenario(
            "two of one class, and one of the other",
            two,
            [takes(1, Mode::Pr), takes(2, Mode::Pr), takes(1, Mode::Cw)],
        ),
        scenario(
            "the root takes part",
            two,
            [
                takes(1, Mode::Cw),
                takes(ROOT, Mode::Pr),
                takes(2, Mode::Cw),
            ],
        ),
        scenario(
            "two classes, and all of B without a class",
            two,
            [takes(1, Mode::Pr), takes(2, Mode::Cw), takes(2, Mode::Pw)],
        ),
        scenario(
            "an exclusive request between two classes",
            two,
            [takes(1, Mode::Cw), takes(2, Mode::Ex), takes(1, Mode::Pr)],
        ),
        scenario(
            "tries in both classes",
            two,
            [tries(1, Mode::Pr), tries(2, Mode::Cw), takes(1, Mode::Cw)],
        ),
        scenario(
            "a cancelled change of class",
            two,
            [takes(1, Mode::Pr), cancels(2, Mode::Cw), takes(2, Mode::Pr)],
        ),
    ]
}

#[test]
fn six_modes_in_a_star() {
    family("six modes").explore(&in_a_star());
}

/// Returns scenarios with conversions, which may need credit that others hold.
fn with_converts() -> Vec<Scenario<DlmType>> {
    let two = &Tree::star(2);
    vec![
        scenario(
            "two protected readers want everything",
            two,
            [
                changes(1, Mode::Pr, Mode::Ex),
                changes(2, Mode::Pr, Mode::Ex),
            ],
        ),
        scenario(
            "two holders convert to the other class",
            two,
            [
                changes(1, Mode::Pr, Mode::Cw),
                changes(2, Mode::Pr, Mode::Cw),
            ],
        ),
        scenario(
            "a class changes in place while a request waits",
            two,
            [changes(1, Mode::Pr, Mode::Cw), takes(2, Mode::Pr)],
        ),
        scenario(
            "a holder downgrades to the other class",
            two,
            [changes(1, Mode::Pw, Mode::Pr), takes(2, Mode::Cw)],
        ),
        scenario(
            "a holder keeps a part in the current class",
            two,
            [
                reduces(1, Mode::Ex, Mode::Cr),
                takes(2, Mode::Cw),
                takes(1, Mode::Pr),
            ],
        ),
        scenario(
            "from nothing to everything",
            two,
            [changes(1, Mode::Nl, Mode::Ex), takes(2, Mode::Cw)],
        ),
        scenario(
            "a cancelled conversion",
            two,
            [
                converts(asks(Client::at(1), Mode::Pr), Mode::Cw)
                    .cancel()
                    .release(),
                takes(2, Mode::Pr),
            ],
        ),
    ]
}

#[test]
fn six_modes_with_converts() {
    family("six modes, converts").explore(&with_converts());
}

fn writes(node: usize, mode: Mode) -> Script {
    asks(Client::at(node), mode).write_value().release()
}

/// Explores writers against each mode and against each other. Every holder whose mode excludes
/// writers must read the latest value.
#[test]
fn six_mode_values() {
    let two = &Tree::star(2);
    let concurrent = Mode::ALL.into_iter().flat_map(|mode| {
        [
            vec![writes(1, Mode::Pw), takes(2, mode)],
            vec![writes(1, Mode::Ex), takes(2, mode)],
            vec![writes(1, Mode::Pw), writes(2, Mode::Pw), takes(1, mode)],
            vec![writes(1, Mode::Pw), takes(2, Mode::Cr), takes(2, mode)],
        ]
    });
    explore_all("values, root + 2", two, concurrent);
    // One holder writes twice, and others acquire and release in between.
    let twice = |mode| {
        asks(Client::at(1), mode)
            .write_value()
            .write_value()
            .release()
    };
    let reads = |mode| vec![twice(Mode::Pw), takes(2, Mode::Cr), takes(2, mode)];
    let again = [Mode::Cr, Mode::Cw, Mode::Pr, Mode::Pw].map(reads);
    explore_all("values written twice, root + 2", two, again);
    let below = [Mode::Cr, Mode::Pr, Mode::Cw];
    let below = below.map(|mode| vec![writes(L1, Mode::Pw), takes(L3, mode), writes(L2, Mode::Ex)]);
    explore_all("values, tree", &tree(), below);
}

fn in_a_tree() -> Vec<Scenario<DlmType>> {
    let tree = &tree();
    vec![
        scenario(
            "two classes below a relay",
            tree,
            [takes(L1, Mode::Pr), takes(L2, Mode::Cw)],
        ),
        scenario(
            "a relay between two classes",
            tree,
            [takes(L1, Mode::Pr), takes(L3, Mode::Cw), takes(M, Mode::Pr)],
        ),
        scenario(
            "two readers want everything",
            tree,
            [
                changes(L1, Mode::Pr, Mode::Ex),
                changes(L3, Mode::Pr, Mode::Ex),
            ],
        ),
        scenario(
            "a try against the other class",
            tree,
            [tries(L1, Mode::Cw), takes(L3, Mode::Pr)],
        ),
        scenario(
            "a downgrade into a class",
            tree,
            [changes(L1, Mode::Pw, Mode::Pr), takes(L2, Mode::Cw)],
        ),
    ]
}

#[test]
fn six_modes_in_a_tree() {
    family("six modes, tree").explore(&in_a_tree());
}

#[test]
fn six_modes_with_fences() {
    let two = &Tree::star(2);
    let scenarios = [
        scenario(
            "one class after the other",
            two,
            [takes(1, Mode::Pr), takes(2, Mode::Cw)],
        ),
        scenario(
            "back and forth",
            two,
            [takes(1, Mode::Pr), takes(1, Mode::Cw), takes(2, Mode::Pr)],
        ),
        scenario(
            "two holders convert to the other class",
            two,
            [
                changes(1, Mode::Pr, Mode::Cw),
                changes(2, Mode::Pr, Mode::Cw),
            ],
        ),
        scenario(
            "two classes below a relay",
            &tree(),
            [takes(L1, Mode::Pr), takes(L2, Mode::Cw)],
        ),
    ];
    family("six modes, fences in the state")
        .with_fences()
        .explore(&scenarios);
}

#[test]
fn six_modes_with_merged_registers() {
    let two = &Tree::star(2);
    let scenarios = [
        scenario(
            "two of one class, and one of the other",
            two,
            [takes(1, Mode::Pr), takes(2, Mode::Pr), takes(1, Mode::Cw)],
        ),
        scenario(
            "two readers want everything",
            two,
            [
                changes(1, Mode::Pr, Mode::Ex),
                changes(2, Mode::Pr, Mode::Ex),
            ],
        ),
        scenario(
            "two classes below a relay",
            &tree(),
            [takes(L1, Mode::Pr), takes(L2, Mode::Cw)],
        ),
    ];
    family("six modes, merged registers")
        .with_merged_registers()
        .explore(&scenarios);
}

#[test]
fn six_modes_with_voluntary_returns() {
    let returns = |client: Script| client.return_spare();
    let two = &Tree::star(2);
    let scenarios = [
        scenario(
            "spare credit is returned with its class",
            two,
            [
                returns(takes(1, Mode::Pr)),
                takes(2, Mode::Cw),
                takes(1, Mode::Pr),
            ],
        ),
        scenario(
            "B is returned without a class",
            two,
            [
                returns(takes(1, Mode::Pw)),
                takes(2, Mode::Pr),
                takes(1, Mode::Cw),
            ],
        ),
        scenario(
            "a relay returns credit whose class it knew",
            &tree(),
            [
                returns(takes(L1, Mode::Pr)),
                returns(takes(M, Mode::Cw)),
                takes(L2, Mode::Pr),
            ],
        ),
    ];
    family("six modes, voluntary returns").explore(&scenarios);
}

#[test]
fn six_modes_with_more_clients() {
    let two = &Tree::star(2);
    let scenarios = [
        scenario(
            "two of each class",
            two,
            [
                takes(1, Mode::Pr),
                takes(2, Mode::Pr),
                takes(1, Mode::Cw),
                takes(2, Mode::Cw),
            ],
        ),
        scenario(
            "a try between two classes, and a conversion",
            two,
            [
                tries(1, Mode::Cw),
                changes(2, Mode::Pr, Mode::Cw),
                takes(1, Mode::Pr),
            ],
        ),
        scenario(
            "two of three readers convert, root + 3",
            &Tree::star(3),
            [
                changes(1, Mode::Pr, Mode::Cw),
                changes(2, Mode::Pr, Mode::Pw),
                takes(3, Mode::Pr),
            ],
        ),
    ];
    family("six modes, more clients")
        .orders(some_orders())
        .explore(&scenarios);
}

/// The modes that need credit, which are all except the null mode.
const FIVE: [Mode; 5] = [Mode::Cr, Mode::Cw, Mode::Pr, Mode::Pw, Mode::Ex];

fn policies() -> Vec<Policy> {
    if is_long() {
        vec![
            Policy::Exact,
            Policy::slice(4),
            Policy::Max,
            Policy::adaptive(4),
        ]
    } else {
        vec![Policy::slice(4)]
    }
}

/// Explores each set of clients in all request orders, relying only on the explorer's built-in
/// checks.
fn explore_all(what: &str, tree: &Tree, worlds: impl IntoIterator<Item = Vec<Script>>) {
    let mut total = Report::default();
    for clients in worlds {
        for policy in policies() {
            let explorer = Explorer::new(&SIX_MODES, tree.clone())
                .policy(policy)
                .orders(Orders::All)
                .clients(clients.clone());
            match explorer.run() {
                Ok(report) => total = total.and(report),
                Err(violation) => panic!("{clients:?}, {policy:?}: {violation}"),
            }
        }
    }
    println!("{total}  six modes: {what}");
}

#[test]
fn every_triple_of_modes_in_a_star() {
    let three = FIVE.into_iter().flat_map(|a| {
        FIVE.into_iter().flat_map(move |b| {
            FIVE.into_iter()
                .map(move |c| vec![takes(1, a), takes(2, b), takes(1, c)])
        })
    });
    explore_all("every three, root + 2", &Tree::star(2), three);
}

#[test]
fn every_triple_of_modes_in_a_tree() {
    let three = FIVE.into_iter().flat_map(|a| {
        FIVE.into_iter().flat_map(move |b| {
            FIVE.into_iter()
                .map(move |c| vec![takes(L1, a), takes(L2, b), takes(L3, c)])
        })
    });
    explore_all("every three, tree", &tree(), three);
}

#[test]
fn every_pair_of_mode_conversions() {
    // A conversion to the same mode, or from EX to PW, keeps its token.
    let keeps_token = |(from, to)| from == to || (from, to) == (Mode::Ex, Mode::Pw);
    let all = || {
        let to = |from| Mode::ALL.into_iter().map(move |to| (from, to));
        let all = Mode::ALL.into_iter().flat_map(to);
        all.filter(move |&change| !keeps_token(change))
    };

    // The DLM manager uses `Classic`.
    for precedence in [Precedence::DEFAULT, Precedence::Classic] {
        let changes = |node, (from, to)| changes(node, from, to).converting_as(precedence, None);
        let pair = |one| all().map(move |other| vec![changes(1, one), changes(2, other)]);
        let what = format!("every two conversions, {precedence:?}, root + 2");
        explore_all(&what, &Tree::star(2), all().flat_map(pair));
    }
}

#[test]
fn every_pair_of_tries_against_a_third_request() {
    let three = FIVE.into_iter().flat_map(|a| {
        FIVE.into_iter().flat_map(move |b| {
            [Mode::Cw, Mode::Pr, Mode::Pw]
                .into_iter()
                .map(move |c| vec![tries(L1, a), tries(L3, b), takes(M, c)])
        })
    });
    explore_all(
        "every two tries against a third request, tree",
        &tree(),
        three,
    );
}

/// The owners of a root and two debtors, and the requests granted so far.
struct Trio {
    owners: [Owner<DlmType>; 3],
    granted: Vec<u32>,
}

impl Trio {
    fn new(policy: Policy) -> Self {
        let settings = Arc::new(Settings::default().with_policy(policy));
        let debtor = || {
            let mut owner = Owner::debtor(Arc::clone(&settings), CAPITAL, 0, LoanId::default());
            owner.on_creditor_up(Time::ZERO, PeerId(0), 0, &mut Effects::new());
            owner
        };
        let root = Owner::root(Arc::clone(&settings), CAPITAL, 1, 0, LoanId::default());
        Self {
            owners: [root, debtor(), debtor()],
            granted: Vec::new(),
        }
    }

    /// Requests a mode and delivers all resulting messages. Returns `true` if the request was
    /// granted.
    fn ask(&mut self, node: usize, number: u32, mode: Mode) -> bool {
        let token = Token {
            index: number,
            generation: 0,
        };
        let order = Order {
            class: Class::New,
            stamp: Stamp(1 + u64::from(number)),
            party: Incarnation::default(),
            seq: u64::from(number),
        };
        let mut fx = Effects::new();
        self.owners[node].acquire(
            Time::ZERO,
            Request::new(token, order, mode.level(&CAPITAL)),
            &mut fx,
        );
        let mut sent = Vec::from([(node, fx)]);
        while let Some((from, mut fx)) = sent.pop() {
            for effect in fx.drain() {
                match effect {
                    Effect::Grant { token, .. } => self.granted.push(token.index),
                    Effect::Send { to, message } => {
                        let (to, mut next) = (to.0 as usize, Effects::new());
                        let from = PeerId(from as u64);
                        self.owners[to]
                            .on_message(Time::ZERO, from, message, &mut next)
                            .expect("no protocol violation");
                        sent.insert(0, (to, next));
                    }
                    _ => {}
                }
            }
        }
        self.granted.contains(&number)
    }
}

/// Checks pairs of requests at the same owner and at different owners.
#[test]
fn mode_compatibility_matches_the_classic_table() {
    for policy in [
        Policy::Exact,
        Policy::slice(4),
        Policy::Max,
        Policy::adaptive(4),
    ] {
        for (one, other) in [(0, 0), (1, 1), (1, 2), (0, 1), (1, 0)] {
            for first in Mode::ALL {
                for second in Mode::ALL {
                    let mut trio = Trio::new(policy);
                    assert!(trio.ask(one, 0, first), "{first:?} is uncontended");
                    let meets = trio.ask(other, 1, second);
                    let should = first.is_compatible_with(second);
                    assert_eq!(
                        meets, should,
                        "{second:?} at {other} while {first:?} is held at {one}, {policy:?}"
                    );
                }
            }
        }
    }
}
