//! A model of direct handover, which shows why a debtor does not pass credit straight to the next
//! debtor.
//!
//! Moving a write lock between two clients takes four one-way messages: the want, the recall, the
//! return and the grant. Three would suffice if the debtor sent the credit directly to the next
//! debtor and notified the creditor. This model of that protocol is small enough to explore
//! exhaustively. It has a creditor, two debtors `a` and `b` with their leases, and one unit of
//! credit. Messages can be delayed arbitrarily or lost. Clocks are exact, so no result depends on
//! drift.
//!
//! The results are:
//!
//! * [`Rule::OwnLease`]: the receiver's own lease covers the transferred credit. This allows two
//!   holders. If the notification from `a` is lost, the creditor waits for the lease of `a` to
//!   expire and lends the unit again, while `b` keeps renewing its own lease.
//! * [`Rule::Remainder`]: the remainder of the sender's lease covers the credit until the creditor
//!   confirms the transfer. This also allows two holders, because only durations can be sent, and a
//!   message can be in flight for longer than the remainder that it carries.
//! * [`Rule::Confirmed`]: the receiver uses the credit only after the creditor confirms the
//!   transfer. This is safe, but again takes four messages.
//!
//! A safe handover with three messages needs a lease between the two debtors. Any two clients that
//! might want the same lock would have to open a session in advance. Clients would also accept
//! credit from other clients, so any client could forge credit. If two clients are that closely
//! coupled, one can already borrow from the other, which then acts as a relay.

use std::collections::{BTreeMap, VecDeque};

/// The lease duration, in clock ticks.
const LEASE: u8 = 2;

/// The time at which the clock stops. Longer runs reveal no new behavior.
const END: u8 = 5;

/// The rule that determines when the receiver may use the transferred credit.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    OwnLease,
    Remainder,
    Confirmed,
}

/// A message, which can be in flight for any length of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mail {
    /// From `b` to the creditor: requests the unit.
    Want,
    /// From the creditor to `a`: asks `a` to transfer the unit to `b`.
    Recall,
    /// From `a` to `b`: transfers the unit. `left` is the sender's remaining lease time when it
    /// sent the message.
    Handed { left: u8 },
    /// From `a` to the creditor: reports that `b` now has the unit.
    Word,
    /// From the creditor to `b`: confirms the transfer.
    Confirm,
    /// From a debtor to the creditor: renews the lease, counting from the time `sent`.
    Renew { of: Debtor, sent: u8 },
    /// The response to a renewal.
    Extended { of: Debtor, sent: u8 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Debtor {
    A,
    B,
}

/// The creditor's record of which debtor has the unit of credit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ledger {
    LentToA,
    LentToB,
    /// The creditor has reclaimed the unit, so another node may be using it now.
    LentAgain,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    now: u8,
    ledger: Ledger,
    /// For each debtor, the time at which the creditor reclaims its credit.
    take_back: [u8; 2],
    /// For each debtor, the time until which it considers its lease valid.
    trusted: [u8; 2],
    a_holds: bool,
    /// `Some` if debtor `b` has the unit of credit. The inner value is the time until which `b` may
    /// use the unit, or `None` if its own lease applies.
    b_has: Option<Option<u8>>,
    is_confirmed: bool,
    b_wants: bool,
    /// The messages in flight, which can arrive in any order. Sorted so that equivalent states
    /// compare equal.
    in_flight: Vec<Mail>,
}

impl World {
    fn new() -> Self {
        Self {
            now: 0,
            ledger: Ledger::LentToA,
            take_back: [LEASE; 2],
            trusted: [LEASE; 2],
            a_holds: true,
            b_has: None,
            is_confirmed: false,
            b_wants: true,
            in_flight: Vec::new(),
        }
    }

    fn send(&mut self, mail: Mail) {
        self.in_flight.push(mail);
        self.in_flight.sort();
    }

    fn b_uses_it(&self, rule: Rule) -> bool {
        let is_own = self.now < self.trusted[Debtor::B as usize];
        match (rule, self.b_has) {
            (_, None) => false,
            (Rule::Confirmed, Some(_)) => self.is_confirmed && is_own,
            (_, Some(None)) => is_own,
            (_, Some(Some(until))) if !self.is_confirmed => self.now < until,
            (_, Some(Some(_))) => is_own,
        }
    }

    fn has_two_holders(&self, rule: Rule) -> bool {
        let a_uses_it = self.a_holds && self.now < self.trusted[Debtor::A as usize];
        let b_uses_it = self.b_uses_it(rule);
        a_uses_it && b_uses_it || self.ledger == Ledger::LentAgain && (a_uses_it || b_uses_it)
    }

    /// Returns every successor state, with a description of the step that leads to it.
    fn successors(&self, rule: Rule) -> Vec<(String, Self)> {
        let mut next = Vec::new();
        let mut add = |what: String, change: &dyn Fn(&mut Self)| {
            let mut world = self.clone();
            change(&mut world);
            next.push((what, world));
        };
        if self.now < END {
            add("the clock goes on".into(), &|world| {
                world.now += 1;
                let holder = match world.ledger {
                    Ledger::LentToA => Debtor::A,
                    Ledger::LentToB => Debtor::B,
                    Ledger::LentAgain => return,
                };
                // The debtor's lease expires no later than `take_back`, so the debtor has stopped
                // using the credit by the time the creditor reclaims it.
                if world.now >= world.take_back[holder as usize] {
                    world.ledger = Ledger::LentAgain;
                }
            });
        }
        if self.b_wants {
            add("b wants it".into(), &|world| {
                world.b_wants = false;
                world.send(Mail::Want);
            });
        }
        for of in [Debtor::A, Debtor::B] {
            let renew = Mail::Renew { of, sent: self.now };
            let has_asked = self.in_flight.iter().any(|mail| {
                matches!(mail, Mail::Renew { of: other, .. } | Mail::Extended { of: other, .. } if *other == of)
            });
            if !has_asked && self.now < self.trusted[of as usize] {
                add(format!("{of:?} renews"), &|world| world.send(renew));
            }
        }
        for (index, &mail) in self.in_flight.iter().enumerate() {
            add(format!("{mail:?} comes"), &|world| {
                world.in_flight.remove(index);
                world.take(mail, rule);
            });
        }
        next
    }

    fn take(&mut self, mail: Mail, rule: Rule) {
        match mail {
            Mail::Want if self.ledger == Ledger::LentToA => self.send(Mail::Recall),
            Mail::Recall => {
                let left = self.trusted[Debtor::A as usize].saturating_sub(self.now);
                if self.a_holds && left > 0 {
                    self.a_holds = false;
                    self.send(Mail::Handed { left });
                    self.send(Mail::Word);
                }
            }
            Mail::Handed { left } => {
                let until = (rule == Rule::Remainder).then_some(self.now + left);
                self.b_has = Some(until);
            }
            Mail::Word if self.ledger == Ledger::LentToA => {
                self.ledger = Ledger::LentToB;
                self.send(Mail::Confirm);
            }
            Mail::Confirm => self.is_confirmed = true,
            Mail::Renew { of, sent } => {
                self.take_back[of as usize] = self.now + LEASE;
                self.send(Mail::Extended { of, sent });
            }
            Mail::Extended { of, sent } => {
                let trusted = &mut self.trusted[of as usize];
                // An expired lease cannot be renewed.
                if self.now < *trusted {
                    *trusted = (*trusted).max(sent + LEASE);
                }
            }
            Mail::Want | Mail::Word => {}
        }
    }
}

/// The result of exploring every interleaving.
struct Shown {
    worlds: usize,
    /// The shortest trace that leads to two holders.
    two_holders: Option<Vec<String>>,
    /// The shortest trace in which `b` uses the unit.
    used: Option<Vec<String>>,
}

fn explore(rule: Rule) -> Shown {
    let mut seen = BTreeMap::from([(World::new(), None::<(World, String)>)]);
    let mut next = VecDeque::from([World::new()]);
    let mut shown = Shown {
        worlds: 0,
        two_holders: None,
        used: None,
    };
    while let Some(world) = next.pop_front() {
        shown.worlds += 1;
        if shown.used.is_none() && world.b_uses_it(rule) {
            shown.used = Some(way(&seen, &world));
        }
        if world.has_two_holders(rule) {
            shown.two_holders = Some(way(&seen, &world));
            return shown;
        }
        for (what, successor) in world.successors(rule) {
            if !seen.contains_key(&successor) {
                seen.insert(successor.clone(), Some((world.clone(), what)));
                next.push_back(successor);
            }
        }
    }
    shown
}

fn way(seen: &BTreeMap<World, Option<(World, String)>>, world: &World) -> Vec<String> {
    let mut way = Vec::new();
    let mut world = world;
    while let Some((before, what)) = &seen[world] {
        way.push(what.clone());
        world = before;
    }
    way.reverse();
    way
}

fn messages(way: &[String]) -> usize {
    way.iter().filter(|step| step.ends_with("comes")).count()
}

#[test]
fn using_the_receivers_lease_is_unsafe_if_the_notification_is_lost() {
    let shown = explore(Rule::OwnLease);
    let way = shown.two_holders.expect("the rule is unsafe");
    assert!(
        way.iter().all(|step| step != "Word comes"),
        "the notification must be missing from the trace: {way:?}"
    );
    assert_eq!(messages(&shown.used.expect("b gets the unit")), 3);
}

#[test]
fn using_the_remaining_lease_is_unsafe_if_the_transfer_is_delayed() {
    let shown = explore(Rule::Remainder);
    let way = shown.two_holders.expect("the rule is unsafe");
    assert!(way.len() > 3, "{way:?}");
}

#[test]
fn confirmed_transfer_is_safe_and_takes_four_messages() {
    let shown = explore(Rule::Confirmed);
    assert_eq!(shown.two_holders, None);
    assert!(
        shown.worlds > 1_000,
        "explored only {} states",
        shown.worlds
    );
    assert_eq!(
        messages(&shown.used.expect("b gets the unit")),
        5,
        "want, recall, notification and confirmation, plus the parallel credit transfer"
    );
}
