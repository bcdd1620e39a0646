//! Tests of the script language, covering valid scripts, parse errors and failed expectations.
//!
//! Random input is derived from a seed, which is printed on failure. `RM_SEED=n` replays it.

use rm_core::testing::fresh_seed;
use rm_core::testing::random::Random;
use rm_core::testing::script::{Failure, Language, SCRIPT_BYTES_MAX};
use rm_rwlock::{RwCredit, RwLockType};

/// The number of random inputs per test.
const TEXTS: u64 = 300;

fn lock() -> Language<RwLockType> {
    let shares = |text: &str| {
        let shares = text.parse().ok()?;
        Some(RwCredit { shares, intent: 0 })
    };
    Language::of(RwLockType::with_shares(4))
        .word("read", RwCredit::READ)
        .word("upgradable", RwCredit::UPGRADABLE)
        .word("write", RwLockType::with_shares(4).write())
        .word_with("shares", "3", shares)
}

/// Returns the parse error message for `text`, and asserts that the error is on the last line.
#[track_caller]
fn mistake(text: &str) -> String {
    let mistake = lock().parse(text).expect_err("the script is invalid");
    assert_eq!(mistake.line, text.lines().count(), "{mistake}");
    mistake.what
}

#[track_caller]
fn failure(text: &str) -> Failure {
    let script = lock().parse(text).expect("the script is valid");
    match script.run() {
        Ok(cluster) => panic!("the script unexpectedly passed:\n{text}\n{cluster}"),
        Err(failure) => failure,
    }
}

#[test]
fn lock_passes_from_one_node_to_another() {
    lock().play(
        "
        tree T; A, B < T
        R at A: read; W at B: write
        expect R and W wait, messages 0
        settle
        expect R holds read, W waits, A recalled, B not recalled, messages 4
        expect books T: cached all - read, lent read; A: held read
        R releases; settle
        expect W holds, granted R then W, tokens R < W, messages 2
        expect A borrows nothing, B borrows all, B holds all, T lends all
        ",
    );
}

#[test]
fn messages_arrive_one_by_one_in_rounds_or_all() {
    lock().play(
        "
        tree T; M < T; L < M
        R at L: read
        deliver L -> M; expect R waits, messages 1
        deliver all; deliver all; expect R waits, messages 2
        deliver all; expect R holds, messages 1
        ",
    );
}

#[test]
fn request_can_be_declared_older_than_an_earlier_one() {
    lock().play(
        "
        tree T
        H at T: write; first at T: write
        second at T: write older than first
        third at T: write older than first      # older than the first, and younger than the second
        fourth at T: write as old as third
        H, second, third, fourth release
        expect first holds, granted H then second then third then fourth then first
        ",
    );
}

#[test]
fn holds_convert_reduce_and_cancel_a_conversion() {
    lock().play(
        "
        tree T; A < T
        U at T: upgradable; R at T: read
        U converts to write; expect U waits, U holds upgradable
        U cancels; expect U holds upgradable
        U converts to write; R releases; expect U holds write
        U reduces to 2 read; expect T holds shares 2
        U releases; A caches 3 read + read - 2 read
        expect books T: cached all - 2 read, lent 2 read; A: cached 2 read
        A returns spare; settle; expect T caches all, messages 1
        ",
    );
}

#[test]
fn denial_reports_its_reason_and_blockers() {
    lock().play(
        "
        tree T; A < T
        R at T: read
        tried at A: try write; patient at T: write within 5 s; more at T: shares 5
        settle; expect tried denied busy, tried behind R, more denied refused, patient waits
        4999 ms pass; expect patient waits
        1 ms passes; expect patient denied timeout, patient behind R
        T shuts down; late at T: read
        expect R lost, late denied shutdown
        ",
    );
}

#[test]
fn holder_is_notified_once_per_waiter_and_node_once_per_leaving_credit() {
    lock().play(
        "
        tree T; A < T
        H at A: read; settle
        W at T: write; settle
        expect H told of W, A not told
        expect H told of nobody
        H releases; settle; expect A told; W releases
        A caches read; expect A not told
        again at T: write; settle; expect A told, A not told
        ",
    );
}

#[test]
fn promise_to_yield_ends_a_hold_and_a_group_shares_one_hold() {
    lock().play(
        "
        tree T
        H at T: write giving way within 1 s
        W at T: write; expect H told of W
        999 ms pass; expect H holds
        1 ms passes; expect H lost, W holds
        ",
    );
    lock().play(
        "
        tree T
        one at T: write in group g; other at T: read in group g; outsider at T: read in group h
        expect one holds write, other holds read, outsider waits, T holds all
        ",
    );
}

#[test]
fn conversion_supports_try_and_timeout() {
    lock().play(
        "
        tree T
        U at T: upgradable; R at T: read
        U converts to try write; expect U holds upgradable, U denied busy, U behind R
        U converts to write within 1 s; expect U waits
        1 s passes; expect U denied timeout, U behind R
        ",
    );
}

#[test]
fn under_another_policy_a_grant_is_larger() {
    lock().play("tree T; A < T; policy max; A caches read; expect A caches all");
    lock().play("tree T; A < T; policy slice 3; A caches read; expect A caches 2 read");
}

#[test]
fn parse_error_names_the_line_and_the_expected_tokens() {
    let unknown = "an amount is expected instead of `reed`: the known names are `read`, `upgradable`, \
                   `write`, `shares`, `all`, `nothing`";
    assert_eq!(mistake("tree T\nR at T: reed"), unknown);
    assert_eq!(
        mistake("tree T; A < T\nR at B: read"),
        "`B` is not a node; the nodes are `T`, `A`"
    );
    assert_eq!(
        mistake("tree T\nexpect R holds"),
        "`R` is not a known request; the requests are none so far"
    );
    assert_eq!(
        mistake("tree T\nR at T: read\nR frees"),
        "a request is followed by `releases`, `cancels`, `converts to` or `reduces to`, or by `at` where it is made"
    );
    assert_eq!(
        mistake("tree T\nR at T: read within 5 hours"),
        "a unit of time, `ms`, `s` or `min`, is expected instead of `hours`"
    );
    assert_eq!(
        mistake("tree T\nsettle all"),
        "the step ends before `all`: `;` begins the next one"
    );
    let text = lock()
        .parse("# nothing\nsettle")
        .expect_err("no tree")
        .to_string();
    assert_eq!(
        text,
        "line 2 of the script cannot be read: a script begins with its nodes: `tree T; A, B < T`\n  2 | settle"
    );
}

#[test]
fn ambiguous_or_inconsistent_scripts_are_rejected() {
    for text in [
        "tree T; T < T",
        "tree T; tree R",
        "tree T; settle; A < T",
        "tree T; settle; policy max",
        "tree T; T at T: read",
        "tree T; T loses its session",
        "tree T; R at T: read; R at T: read",
        "tree T; all at T: read",
        "tree T; R at T: try read within 1 s",
        "tree T; R at T: read; expect R and T hold",
        "tree T; expect books T: cached all, cached nothing",
        "tree T; expect books T: cached all; T: cached all",
        "tree T; T: cached all",
        "tree T; R at T: 3 shares 4",
        "tree T; R at T: read - write",
        "tree T; R at T: 18446744073709551615 upgradable + read",
        "tree T; policy slice 0",
        "tree T; expect granted R then R",
    ] {
        mistake(text);
    }
}

#[test]
fn overlong_script_is_rejected() {
    let text = "# ".repeat(SCRIPT_BYTES_MAX);
    let mistake = lock().parse(&text).expect_err("too long");
    assert!(mistake.what.contains("65536 bytes"), "{}", mistake.what);
}

#[test]
fn failure_shows_the_marked_line_and_the_expected_and_actual_state() {
    let failure = failure("tree T; A < T\nR at A: read # one\nexpect R holds, R waits\nsettle");
    let text = failure.to_string();
    let start = "line 3 of the script: expected that R holds, but it waits\n\n    1 | tree T; A < T\n    \
                 2 | R at A: read # one\n>   3 | expect R holds, R waits\n    4 | settle\n";
    assert!(text.starts_with(start), "{text}");
    assert!(
        text.contains("A -> T: Want"),
        "messages in flight are shown: {text}"
    );
}

#[test]
fn each_expectation_can_fail() {
    let held = "tree T; A, B < T; Q at T: read; R at A: read; settle; W at B: try write; settle\n";
    for expectation in [
        "R waits",
        "W holds",
        "R holds write",
        "R lost",
        "R denied busy",
        "W denied timeout",
        "R behind Q",
        "W behind W",
        "R told of W",
        "A told",
        "granted R then Q",
        "granted Q then W",
        "tokens Q < R",
        "tokens Q = W",
        "messages 5",
        "A recalled",
        "A caches read",
        "A borrows nothing",
        "T lends 2 read",
        "T holds nothing",
        "books T: cached all - 2 read, held read, lent read",
        "books A: held read",
    ] {
        let failure = failure(&format!("{held}expect {expectation}"));
        assert_eq!(failure.line, 2, "{failure}");
    }
}

#[test]
fn impossible_step_is_a_failure() {
    let start = "tree T; A < T; H at T: write; W at T: write\n";
    for step in [
        "W releases",
        "W converts to read",
        "H cancels",
        "H reduces to write + read",
        "deliver A -> T",
        "A caches read",
        "H converts to write + read; H converts to read; W converts to all",
    ] {
        let failure = failure(&format!("{start}{step}"));
        assert_eq!(failure.line, 2, "{failure}");
    }
}

#[test]
fn at_most_32_requests_can_be_inserted_between_two_requests() {
    let mut text = String::from("tree T; H at T: write; R at T: read\n");
    for number in 0..32 {
        text += &format!("R{number} at T: read older than R;");
    }
    lock().play(&text);
    let failure = failure(&(text + "one at T: read older than R"));
    assert_eq!(failure.found, "no timestamp is free for it");
}

/// Calls `test` repeatedly with a random generator, and prints the seed if `test` panics.
fn with_seeds(test: impl Fn(&mut Random)) {
    struct Seed(u64);
    impl Drop for Seed {
        fn drop(&mut self) {
            if std::thread::panicking() {
                eprintln!("RM_SEED={}", self.0);
            }
        }
    }
    let first = fresh_seed();
    for number in 0..TEXTS {
        let seed = Seed(first.wrapping_add(number));
        test(&mut Random::new(seed.0));
    }
}

#[test]
fn parser_never_panics_on_random_text() {
    let alphabet: Vec<char> = "TARW 019;:,<=+->#\n\t.`\u{e9}\u{1f512}\u{0}\\"
        .chars()
        .collect();
    with_seeds(|random| {
        let length = random.index(60);
        let text: String = (0..length)
            .map(|_| alphabet[random.index(alphabet.len())])
            .collect();
        let _ = lock().parse(&text);
        let _ = lock().parse(&format!("tree T; R at T: read; {text}"));
    });
}

/// Templates for the script steps of a small cluster. Each step parses on its own, but may be
/// impossible to execute in a given state.
const STEPS: [&str; 28] = [
    "{n} at {a}: read",
    "{n} at {a}: write",
    "{n} at {a}: upgradable within 1 s",
    "{n} at {a}: try write",
    "{n} at {a}: shares 3",
    "{n} at {a}: 9 read",
    "{n} at {a}: write older than {r}",
    "{n} at {a}: read as old as {r}",
    "{r} releases",
    "{r} releases",
    "{r} cancels",
    "{r} converts to write",
    "{r} converts to nothing within 1 s",
    "{r} converts to try write",
    "{n} at {a}: write in group g giving way within 1 s",
    "{n} at {a}: upgradable in group g",
    "{r} reduces to read",
    "{a} returns spare",
    "{a} caches 2 read",
    "{a} shuts down",
    "{a} loses its session",
    "deliver {a} -> {b}",
    "deliver all",
    "settle",
    "600 ms pass",
    "expect {r} holds",
    "expect {r} behind {s}, tokens {r} < {s}",
    "expect books {a}: cached read; {b}: lent all",
];

#[test]
fn random_script_passes_or_fails_without_panicking() {
    with_seeds(|random| {
        let nodes = ["T", "A", "B", "C"];
        let mut text = String::from("tree T; A, B < T; C < B\nR0 at T: read; R1 at C: read\n");
        let mut requests = 2;
        // Most random script steps cannot be executed, so keep a step only if the script still
        // passes with it.
        for _ in 0..random.index(30) {
            let step = STEPS[random.index(STEPS.len())];
            let step = step
                .replace("{n}", &format!("R{requests}"))
                .replace("{r}", &format!("R{}", random.index(requests)))
                .replace("{s}", &format!("R{}", random.index(requests)))
                .replace("{a}", nodes[random.index(4)])
                .replace("{b}", nodes[random.index(4)]);
            let longer = format!("{text}{step}\n");
            let script = lock().parse(&longer);
            let Ok(script) = script.map_err(|mistake| {
                assert!(step.contains("books") || step.starts_with('T'), "{mistake}")
            }) else {
                continue;
            };
            if script.run().is_ok() {
                requests += usize::from(step.contains(" at "));
                text = longer;
            }
        }
    });
}
