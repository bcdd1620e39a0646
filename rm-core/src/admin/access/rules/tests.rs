//! Tests of access rules. Each test checks one property.

use super::*;
use crate::access::Access;

const RW: TypeId = TypeId(1);
const SEMAPHORE: TypeId = TypeId(2);

fn who(name: &str) -> Identity {
    Identity::certified(name).unwrap()
}

fn key(name: &str) -> ResourceKey {
    ResourceKey::new(name.as_bytes()).unwrap()
}

fn rule(who: &str, what: &[Action]) -> Rule {
    Rule::new([who], what.iter().copied()).unwrap()
}

fn about(who: &str, what: &[Action], prefix: &str) -> Rule {
    rule(who, what).names([prefix]).unwrap()
}

fn rules(allow: Vec<Rule>, deny: Vec<Rule>) -> Rules {
    Rules::new(allow, deny).unwrap()
}

fn may(rules: &Rules, identity: &str, action: Action, name: &str) -> bool {
    let key = key(name);
    let target = Target::Resource(RW, &key);
    rules.check(&who(identity), action, target).is_ok()
}

#[test]
fn default_is_allow_without_rules_and_deny_with_rules() {
    for action in Action::ALL {
        assert!(may(&Rules::open(), "x", action, "n"));
        assert!(Rules::new(vec![], vec![]).unwrap().is_open());
    }
    let one = rules(vec![rule("web-1", &[Action::Read])], vec![]);
    assert!(may(&one, "web-1", Action::Read, "n"));
    assert!(!may(&one, "web-2", Action::Read, "n"));
    assert!(!may(&one, "web-1", Action::Operate, "n"));
}

#[test]
fn deny_rule_overrides_allow_rule() {
    let allow = vec![rule("*", &[Action::Write])];
    let deny = vec![about("ci-*", &[Action::Write], "prod/")];
    let rules = rules(allow, deny);
    assert!(may(&rules, "ci-7", Action::Write, "test/a"));
    assert!(!may(&rules, "ci-7", Action::Write, "prod/a"));
    assert!(may(&rules, "ci-7", Action::Read, "prod/a"));
    assert!(may(&rules, "web", Action::Write, "prod/a"));
}

#[test]
fn allowing_write_allows_read_and_denying_read_denies_write() {
    let writer = rules(vec![rule("a", &[Action::Write])], vec![]);
    assert!(may(&writer, "a", Action::Read, "n"));
    let blind = rules(
        vec![rule("*", &[Action::Write])],
        vec![rule("b", &[Action::Read])],
    );
    assert!(!may(&blind, "b", Action::Write, "n"));
}

#[test]
fn wildcard_is_valid_only_at_start_or_end() {
    let rules = rules(
        vec![
            rule("spiffe://prod/*", &[Action::Read]),
            rule("*.db.local", &[Action::Read]),
        ],
        vec![],
    );
    assert!(may(&rules, "spiffe://prod/web", Action::Read, "n"));
    assert!(may(&rules, "n1.db.local", Action::Read, "n"));
    assert!(!may(&rules, "spiffe://test/web", Action::Read, "n"));
    for bad in ["", "a*b", "*a*", "**", "a\n"] {
        let refused = Rule::new([bad], [Action::Read]);
        assert_eq!(refused, Err(BadRule::Identity { text: bad.into() }));
    }
}

#[test]
fn rule_with_names_or_types_does_not_apply_to_node() {
    let of_names = about("a", &[Action::Inspect], "vol/");
    let of_types = rule("b", &[Action::Inspect]).types([SEMAPHORE]).unwrap();
    let rules = rules(
        vec![of_names, of_types, rule("c", &[Action::Inspect])],
        vec![],
    );
    let node = |name| {
        rules
            .check(&who(name), Action::Inspect, Target::Node)
            .is_ok()
    };
    assert!(!node("a") && !node("b") && node("c"));
    assert!(may(&rules, "a", Action::Inspect, "vol/1"));
    assert!(!may(&rules, "a", Action::Inspect, "vo"));
    assert!(!may(&rules, "b", Action::Inspect, "vol/1"));
    let semaphore = key("vol/1");
    let target = Target::Resource(SEMAPHORE, &semaphore);
    assert_eq!(rules.check(&who("b"), Action::Inspect, target), Ok(()));
}

#[test]
fn denial_names_rule_and_identity() {
    let rules = rules(
        vec![rule("ci-*", &[Action::Read, Action::Write])],
        vec![
            rule("ci-1", &[Action::Operate]),
            about("ci-*", &[Action::Write], "prod/"),
        ],
    );
    let why = |identity: &str, name| {
        let key = key(name);
        let target = Target::Resource(RW, &key);
        rules
            .check(&who(identity), Action::Write, target)
            .unwrap_err()
            .to_string()
    };
    assert_eq!(
        why("ci-7", "prod/a"),
        "[[deny]] rule 2 forbids ci-7 to write"
    );
    assert_eq!(why("web", "prod/a"), "no [[allow]] rule lets web write");
    let outside = rules.admit(&who("web")).unwrap_err();
    assert_eq!(outside.to_string(), "no [[allow]] rule lets web connect");
    assert_eq!(rules.admit(&who("ci-1")), Ok(()));
}

#[test]
fn allowance_reports_strongest_access() {
    let rules = rules(
        vec![rule("*", &[Action::Read]), rule("a", &[Action::Write])],
        vec![rule("c", &[Action::Read])],
    );
    let most = |name| rules.allowance(&who(name), RW, &key("n")).most();
    assert_eq!(most("a"), Some(Access::Exclusive));
    assert_eq!(most("b"), Some(Access::Share));
    assert_eq!(most("c"), None);
    let b = rules.allowance(&who("b"), RW, &key("n"));
    assert!(b.check(Access::Share).is_ok() && b.check(Access::Exclusive).is_err());
}

#[test]
fn invalid_rule_sets_are_rejected() {
    let read = || rule("a", &[Action::Read]);
    let all = rule("*", &Action::ALL);
    let refused = |allow, deny| Rules::new(allow, deny).unwrap_err();
    assert_eq!(refused(vec![], vec![read()]), BadRules::NothingAllowed);
    let twice = BadRules::Twice { number: 2, same: 1 };
    assert_eq!(refused(vec![read(), read()], vec![]), twice);
    let unreachable = BadRules::Unreachable { number: 1, deny: 1 };
    assert_eq!(
        refused(vec![about("a*", &[Action::Write], "x/")], vec![all]),
        unreachable
    );
    // Denying writes does not override the whole allow rule, which still allows reads.
    let deny = vec![rule("*", &[Action::Write])];
    assert!(Rules::new(vec![rule("a", &[Action::Write])], deny).is_ok());
    let many = (0..=RULES_MAX).map(|n| rule(&format!("a{n}"), &[Action::Read]));
    let count = RULES_MAX + 1;
    assert_eq!(refused(many.collect(), vec![]), BadRules::TooMany { count });
}

#[test]
fn rule_with_empty_or_oversized_list_is_rejected() {
    let no_identities = Rule::new([""; 0], [Action::Read]);
    assert_eq!(no_identities, Err(BadRule::Empty { key: "who" }));
    assert_eq!(Rule::new(["a"], []), Err(BadRule::Empty { key: "what" }));
    let crowd = Rule::new((0..=ENTRIES_MAX).map(|n| n.to_string()), [Action::Read]);
    assert_eq!(crowd, Err(BadRule::TooMany { key: "who" }));
    let every = rule("a", &[Action::Read]).names([""]);
    assert_eq!(every, Err(BadRule::Name { bytes: 0 }));
}

fn denying(name: &str) -> Rules {
    rules(
        vec![rule("*", &Action::ALL)],
        vec![about("*", &[Action::Read], name)],
    )
}

#[test]
fn deny_rule_covers_the_evident_meaning_and_the_literal_name() {
    for entry in [
        "live/*",
        "live/**",
        "live/**/*",
        "live*",
        "live/.*",
        "^live/",
        "^live.*",
        "^live/.*$",
        " live/",
        "live/\t",
        "live/* ",
        "\u{feff}live/\u{a0}",
        "li\u{200b}ve/",
        "a, live/",
        "a/,live/*",
        "a/|live/",
        "live/,",
        "^live/a$",
    ] {
        let rules = denying(entry);
        assert!(!may(&rules, "x", Action::Write, "live/a"), "{entry:?}");
        assert!(!may(&rules, "x", Action::Write, entry), "{entry:?}");
        assert!(may(&rules, "x", Action::Write, "test/a"), "{entry:?}");
    }
    for entry in ["*", "**", " * ", ".*", "^.*$", "**/*"] {
        assert!(
            !may(&denying(entry), "x", Action::Write, "test/a"),
            "{entry:?}"
        );
    }
}

#[test]
fn deny_rule_covers_no_guessed_meaning() {
    for entry in [
        " ",
        "^",
        ",",
        "^$",
        "\u{200b}",
        "*.tmp",
        "live/*/b",
        "live.*",
        "live/?",
        "^live$",
        "live,dc=b",
        "{x, live}",
        "\0\0\0*",
    ] {
        assert!(
            may(&denying(entry), "x", Action::Write, "live/a"),
            "{entry:?}"
        );
    }
    assert!(may(&denying("\0\0\0*"), "x", Action::Write, "\0\0\0+"));
}

#[test]
fn allow_rule_and_identities_stay_literal() {
    let allow = vec![
        about("*", &[Action::Write], "live/*"),
        about("*", &[Action::Write], "b"),
    ];
    let rules = rules(allow, vec![rule("x ", &[Action::Write])]);
    assert!(!may(&rules, "x", Action::Write, "live/a"));
    assert!(may(&rules, "x", Action::Write, "b"));
}

#[test]
fn evident_meaning_does_not_invalidate_a_rule_set() {
    let allow = vec![about("*", &[Action::Read], "live/")];
    let rules = rules(allow, vec![about("*", &[Action::Read], "live/*")]);
    assert!(!may(&rules, "x", Action::Read, "live/a"));
}

#[test]
fn object_name_without_a_server_is_denied_on_every_server() {
    use crate::access::OBJECT_TYPE;

    let may_use = |deny: &Rule, name| {
        let rules = rules(vec![rule("*", &Action::ALL)], vec![deny.clone()]);
        let object = Target::Resource(OBJECT_TYPE, &key(name));
        rules.check(&who("x"), Action::Read, object).is_ok()
    };
    let deny = |name| about("*", &[Action::Read], name);
    for name in ["accounts/", "accounts/*", "*:accounts/"] {
        let deny = deny(name).types([OBJECT_TYPE]).unwrap();
        assert!(
            !may_use(&deny, "n2:accounts/1") && may_use(&deny, "n2:other/accounts/"),
            "{name}"
        );
    }
    assert!(
        may_use(&deny("accounts/"), "n2:accounts/1"),
        "the rule may be meant for locks"
    );
    assert!(
        may_use(&deny("n1").types([OBJECT_TYPE]).unwrap(), "n2:n1"),
        "n1 may be a server"
    );
}

#[test]
fn check_for_any_target_applies_deny_rules() {
    let (x, inspect) = (who("x"), &[Action::Inspect]);
    let allow = || {
        vec![
            rule("*", inspect)
                .names(["a/1", "b/"])
                .unwrap()
                .types([RW])
                .unwrap(),
        ]
    };
    let partly = rules(
        allow(),
        vec![about("x", inspect, "a/"), about("x", inspect, "b/1")],
    );
    assert_eq!(partly.check_any(&x, Action::Inspect), Ok(()));
    assert_eq!(partly.admit(&x), Ok(()));
    for deny in [
        vec![rule("x", inspect)],
        vec![rule("x", inspect).types([RW]).unwrap()],
        vec![about("x", inspect, "*")],
        vec![about("x", inspect, "a/"), about("x", inspect, "b/*")],
    ] {
        let rules = rules(allow(), deny);
        for check in [
            rules.check_any(&x, Action::Inspect),
            rules.check_any_of_type(&x, Action::Inspect, RW),
            rules.admit(&x),
        ] {
            assert_eq!(check.unwrap_err().deny, Some(1), "{rules:?}");
        }
        assert_eq!(rules.check_any(&who("y"), Action::Inspect), Ok(()));
    }
}

#[test]
fn membership_needs_a_rule_for_the_whole_node() {
    let rules = rules(vec![about("*", &[Action::Member], "a")], vec![]);
    assert!(rules.check_any(&who("x"), Action::Member).is_err());
}

#[test]
fn deny_entry_covers_the_paths_that_it_evidently_means() {
    let all = || vec![rule("*", &[Action::Write])];
    for entry in ["a/live/", "a/live/*", "/a/live/", "a//live/", "^a/live/1$"] {
        let rules = rules(all(), vec![about("*", &[Action::Write], entry)]);
        let may_write = |path| {
            let allowance = rules.allowance(&who("x"), crate::access::PATH_TYPE, &key(path));
            allowance == Allowance::Everything
        };
        let paths = ["/", "a", "a/live", "a/live/1", "a/li", "a/lively", "b"];
        let expected = [false, false, false, false, true, true, true];
        assert_eq!(paths.map(may_write), expected, "{entry}");
    }
}

#[test]
fn intention_needs_the_right_for_some_path_below() {
    let write = about("*", &[Action::Write], "a/b/");
    let rules = rules(
        vec![write, about("*", &[Action::Read], "c/")],
        vec![about("*", &[Action::Read], "a/b/d/")],
    );
    let most = |path| {
        let allowance = rules.intention_allowance(&who("x"), crate::access::PATH_TYPE, &key(path));
        allowance.most()
    };
    assert_eq!(["/", "a", "a/b"].map(most), [Some(Access::Exclusive); 3]);
    assert_eq!(most("c"), Some(Access::Share));
    assert_eq!(["a/b/d", "a/c", "ab"].map(most), [None; 3]);
}

#[test]
fn deny_rule_for_an_impossible_user_is_rejected() {
    let with = |who| {
        Rules::new(
            vec![rule("*", &Action::ALL)],
            vec![rule(who, &[Action::Read])],
        )
    };
    for who in ["unix:uid=batch", "unix:gid=*"] {
        assert!(matches!(
            with(who),
            Err(BadRules::NoSuchUser { number: 1, .. })
        ));
    }
    assert!(with("unix:uid=7").is_ok() && with("unix:*").is_ok());
}
