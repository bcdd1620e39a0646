//! Tests of a member's view history, for resources that have no ledger.

use super::*;
use crate::view::Member;

const L: Duration = Duration::from_secs(15);
const TYPE: TypeId = TypeId(1);

fn member(name: &str, reg: u64) -> Member {
    Member {
        name: name.into(),
        reg,
        address: "127.0.0.1:1".into(),
        state: MemberState::Full,
        weight: 1,
    }
}

fn id(name: &str, reg: u64) -> RootId {
    member(name, reg).id()
}

fn view(epoch: u32, members: &[(&str, u64)]) -> Arc<View> {
    let members = members.iter().map(|&(name, reg)| member(name, reg));
    let view = View::new(epoch, L, members.collect()).unwrap();
    Arc::new(view.founded_in(1))
}

/// Returns a resource key that is reassigned to each new member as the members in `names` join one
/// by one.
fn key(names: &[&str]) -> ResourceKey {
    let leads = |key: &ResourceKey| {
        (1..=names.len()).all(|count| {
            let members: Vec<_> = (1..).zip(names).map(|(reg, &name)| (name, reg)).collect();
            view(9, &members[..count]).root_id(TYPE, key)
                == Some(id(names[count - 1], count as u64))
        })
    };
    let keys = (0..).map(|n: u32| ResourceKey::new(n.to_string().as_bytes()).unwrap());
    keys.into_iter().find(leads).unwrap()
}

fn reported_by(member: RootId, arrived: Time, past: Vec<ReportedPast>) -> ReportedHistory {
    ReportedHistory {
        member,
        arrived,
        past,
    }
}

fn at(seconds: u64) -> Time {
    Time::from_nanos(seconds * 1_000_000_000)
}

/// Returns the history of an active member that founded the cluster.
fn founder(pseudo_debtors: &mut PseudoDebtors) -> History {
    let mut history = History::new(id("a", 1));
    history.adopt(view(1, &[("a", 1)]));
    history.activate(
        at(0),
        Vec::new(),
        Duration::ZERO,
        Floor::default(),
        pseudo_debtors,
    );
    history
}

#[test]
fn founder_knows_that_nothing_is_lent() {
    let history = founder(&mut PseudoDebtors::default());
    assert_eq!(
        history.root_status(at(0), TYPE, &key(&["a"])),
        RootStatus::Active(MissingLedger::Free)
    );
    assert_eq!(history.grace(at(0)), Duration::ZERO);
}

#[test]
fn root_of_later_view_waits_one_lease_without_reports() {
    let (mut history, mut pseudo_debtors) = (History::new(id("a", 1)), PseudoDebtors::default());
    history.adopt(view(7, &[("a", 1)]));
    let key = key(&["a"]);
    assert_eq!(
        history.root_status(at(0), TYPE, &key),
        RootStatus::Recovering
    );
    history.activate(
        at(10),
        Vec::new(),
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    let until = at(10).after(LeaseTerms::wait(L));
    let root_status = |now| history.root_status(now, TYPE, &key);
    assert!(
        matches!(root_status(at(11)), RootStatus::Active(MissingLedger::Unknown(_, end)) if end == until)
    );
    // All loans have expired, but a value may have been lost.
    assert_eq!(
        root_status(until),
        RootStatus::Active(MissingLedger::Doubtful)
    );
}

#[test]
fn resource_without_ledger_is_immediately_free_at_new_member() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let mut a = founder(&mut pseudo_debtors);
    let mut b = History::new(id("b", 2));
    let joined = view(2, &[("a", 1), ("b", 2)]);
    a.adopt(Arc::clone(&joined));
    b.adopt(joined);
    let moved = key(&["a", "b"]);
    assert_eq!(a.root_status(at(5), TYPE, &moved), RootStatus::NotMine);
    assert_eq!(b.root_status(at(5), TYPE, &moved), RootStatus::Recovering);
    let reports = vec![reported_by(
        id("a", 1),
        at(5),
        a.reported(at(5), &BTreeSet::new()),
    )];
    b.activate(
        at(5),
        reports,
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    assert_eq!(
        b.root_status(at(5), TYPE, &moved),
        RootStatus::Active(MissingLedger::Free)
    );
    assert_eq!(b.grace(at(5)), Duration::ZERO);
    // The resource's state is also preserved when it moves to a third member.
    let mut c = History::new(id("c", 3));
    let third = view(3, &[("a", 1), ("b", 2), ("c", 3)]);
    a.adopt(Arc::clone(&third));
    b.adopt(Arc::clone(&third));
    c.adopt(third);
    let reports = vec![
        reported_by(id("a", 1), at(6), a.reported(at(6), &BTreeSet::new())),
        reported_by(id("b", 2), at(6), b.reported(at(6), &BTreeSet::new())),
    ];
    c.activate(
        at(6),
        reports,
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    let moved = key(&["a", "b", "c"]);
    assert_eq!(
        c.root_status(at(6), TYPE, &moved),
        RootStatus::Active(MissingLedger::Free)
    );
}

#[test]
fn only_resources_of_dead_root_are_unknown() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let mut a = founder(&mut pseudo_debtors);
    a.adopt(view(2, &[("a", 1), ("b", 2)]));
    a.activate(
        at(1),
        Vec::new(),
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    a.adopt(view(3, &[("a", 1)]));
    a.activate(
        at(100),
        Vec::new(),
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    let lost = a.root_status(at(100), TYPE, &key(&["a", "b"]));
    assert!(
        matches!(lost, RootStatus::Active(MissingLedger::Unknown(..))),
        "{lost:?}"
    );
    let kept = (0..).map(|n: u32| ResourceKey::new(n.to_string().as_bytes()).unwrap());
    let two = view(2, &[("a", 1), ("b", 2)]);
    let kept = kept
        .into_iter()
        .find(|key| two.root_id(TYPE, key) == Some(id("a", 1)));
    let kept = a.root_status(at(100), TYPE, &kept.unwrap());
    assert_eq!(kept, RootStatus::Active(MissingLedger::Free));
    assert!(a.grace(at(100)) >= L);
}

#[test]
fn previous_roots_report_is_ignored_after_its_successor_dies() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let mut a = founder(&mut pseudo_debtors);
    let moved = key(&["a", "b"]);
    a.adopt(view(2, &[("a", 1), ("b", 2)]));
    a.activate(
        at(1),
        Vec::new(),
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    // Member `b` may have lent the resource. A node that registers again under the same name counts
    // as a different member.
    a.adopt(view(3, &[("a", 1), ("c", 3)]));
    let c = vec![reported_by(id("c", 3), at(2), Vec::new())];
    a.activate(
        at(2),
        c,
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    let back = view(3, &[("a", 1), ("c", 3)]).root_id(TYPE, &moved);
    if back == Some(id("a", 1)) {
        let root_status = a.root_status(at(2), TYPE, &moved);
        assert!(
            matches!(root_status, RootStatus::Active(MissingLedger::Unknown(..))),
            "{root_status:?}"
        );
    }
    let word = a.version_without_ledger(TYPE, &moved);
    assert_eq!(word, 1);
}

#[test]
fn resource_that_returns_from_departed_member_is_unknown() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let mut a = founder(&mut pseudo_debtors);
    let moved = key(&["a", "b"]);
    a.adopt(view(2, &[("a", 1), ("b", 2)]));
    // `b` never became active, because the resource was reassigned before `a`'s report reached it.
    a.adopt(view(3, &[("a", 1)]));
    a.activate(
        at(9),
        Vec::new(),
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    // Member `a` cannot know that `b` never served the resource. It knows only that the resource
    // was assigned to `b`, which has since left.
    assert!(matches!(
        a.root_status(at(9), TYPE, &moved),
        RootStatus::Active(MissingLedger::Unknown(..))
    ));
}

#[test]
fn active_member_stays_active_across_skipped_views() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let mut a = founder(&mut pseudo_debtors);
    let kept = (0..).map(|n: u32| ResourceKey::new(n.to_string().as_bytes()).unwrap());
    let two = view(5, &[("a", 1), ("b", 2)]);
    let kept = kept
        .into_iter()
        .find(|key| two.root_id(TYPE, key) == Some(id("a", 1)));
    a.adopt(two);
    assert_eq!(
        a.root_status(at(1), TYPE, &kept.unwrap()),
        RootStatus::Active(MissingLedger::Free)
    );
}

/// Returns the report of a member that was not active in any of `views`.
fn unopened(views: &[&Arc<View>]) -> Vec<ReportedPast> {
    let reports = views.iter().map(|&view| ReportedPast {
        view: Arc::clone(view),
        missing: None,
        unclaimed: NameSummary::default(),
        is_listed: false,
    });
    reports.collect()
}

#[test]
fn members_that_join_before_founder_is_active_do_not_wait() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let views = [
        view(1, &[("a", 1)]),
        view(2, &[("a", 1), ("b", 2)]),
        view(3, &[("a", 1), ("b", 2), ("c", 3)]),
    ];
    let mut c = History::new(id("c", 3));
    c.adopt(Arc::clone(&views[2]));
    let others = vec![
        reported_by(id("a", 1), at(1), unopened(&[&views[0], &views[2]])),
        reported_by(id("b", 2), at(1), unopened(&[&views[1], &views[2]])),
    ];
    c.activate(
        at(1),
        others,
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    let came = key(&["a", "b", "c"]);
    assert_eq!(
        c.root_status(at(1), TYPE, &came),
        RootStatus::Active(MissingLedger::Free)
    );
    assert_eq!(c.grace(at(1)), Duration::ZERO);
}

#[test]
fn departed_member_of_young_cluster_may_have_lent_credit() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let views = [view(1, &[("a", 1)]), view(2, &[("a", 1), ("b", 2)])];
    let mut c = History::new(id("c", 3));
    c.adopt(view(3, &[("a", 1), ("c", 3)]));
    let others = vec![reported_by(
        id("a", 1),
        at(1),
        unopened(&[&views[0], &views[1]]),
    )];
    c.activate(
        at(1),
        others,
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    let came = key(&["a", "c"]);
    let root_status = c.root_status(at(1), TYPE, &came);
    assert!(matches!(
        root_status,
        RootStatus::Active(MissingLedger::Unknown(..))
    ));
}

/// The cluster coordinator does not validate views, so a stored view may have an epoch that
/// precedes the cluster's first epoch.
#[test]
fn view_older_than_its_cluster_does_not_count_as_young() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let view = View::new(5, L, vec![member("a", 1)]).unwrap();
    let mut history = History::new(id("a", 1));
    history.adopt(Arc::new(view.founded_in(9)));
    history.activate(
        at(1),
        Vec::new(),
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    assert!(history.grace(at(1)) >= L);
}

#[test]
fn rootless_view_does_not_cover_resources_of_departed_member() {
    let mut pseudo_debtors = PseudoDebtors::default();
    let leaving = |name, reg| Member {
        state: MemberState::Leaving,
        ..member(name, reg)
    };
    let of = |epoch, members| Arc::new(View::new(epoch, L, members).unwrap());
    let mut a = History::new(id("a", 1));
    a.adopt(view(1, &[("a", 1), ("b", 2)]));
    a.activate(
        at(0),
        Vec::new(),
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    a.adopt(of(2, vec![leaving("a", 1), leaving("b", 2)]));
    let mut c = History::new(id("c", 3));
    c.adopt(of(3, vec![leaving("a", 1), member("c", 3)]));
    let reports = vec![reported_by(
        id("a", 1),
        at(1),
        a.reported(at(1), &BTreeSet::new()),
    )];
    c.activate(
        at(1),
        reports,
        Duration::ZERO,
        Floor::default(),
        &mut pseudo_debtors,
    );
    let reported = c.reported(at(1), &BTreeSet::new());
    assert!(
        matches!(reported[0].missing, Some(ReportedMissing::Lent(left)) if left >= L),
        "{reported:?}"
    );
}
