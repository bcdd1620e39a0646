//! Differential tests that run the same scripts with `flock(1)` and with `rmctl lock --file`.
//!
//! In a script, `$L` is the program under test and `$S` is its separator before a command. `$N`
//! precedes a name that starts with a dash. The result of a script is its output, followed by its
//! exit code.

use std::path::Path;
use std::process::Command;

use rm_test_support::cli::RMCTL;
use rm_test_support::process::{finish, stdout};

/// `$STATE PATH` prints how `flock` finds a file. `hold` locks `f` in the shell. `blocked` waits
/// until the kernel lists a waiter for `f`. `$PLAIN` runs a command without root's privileges.
const PRELUDE: &str = r#"
    echo 'flock -n "$1" echo free || flock -ns "$1" echo shared || echo exclusive' >.state
    STATE="sh .state"
    hold() { exec 8>>f; flock "$1" 8; }
    blocked() { until grep -q -- "->.*:$(stat -c %i f) " /proc/locks; do :; done; }
    PLAIN=; [ "$(id -u)" != 0 ] || PLAIN="setpriv --bounding-set -all --inh-caps -all"
    N=--name=; [ "$L" != flock ] || N="-- "
"#;

/// The values of `$L` and `$S`.
const FLOCK: (&str, &str) = ("flock", "");
const OURS: [(&str, &str); 2] = [
    ("rmctl lock --file -q", "--"),
    ("rmctl lock --file -q --flock-only", "--"),
];

fn run((program, separator): (&str, &str), script: &str) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let programs = Path::new(&*RMCTL).parent().expect("a directory").display();
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(format!("{PRELUDE}\n{script}\necho $?"));
    shell.env(
        "PATH",
        format!("{programs}:{}", std::env::var("PATH").expect("set")),
    );
    shell
        .env("L", program)
        .env("S", separator)
        .env_remove("SHELL");
    shell.current_dir(&directory);
    stdout(&finish(shell)).trim().replace('\n', " ")
}

/// Checks each script's result with `flock`, and its result with both forms of `rmctl`.
fn compare<'a>(cases: impl IntoIterator<Item = (&'a str, &'a str, &'a str)>) {
    let mut failures = Vec::new();
    for (script, theirs, ours) in cases {
        for (tool, expected) in [(FLOCK, theirs), (OURS[0], ours), (OURS[1], ours)] {
            let result = run(tool, script);
            if result != expected {
                failures.push(format!(
                    "{}: {script}: {result:?}, not {expected:?}",
                    tool.0
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn assert_same(cases: &[(&str, &str)]) {
    compare(cases.iter().map(|&(script, both)| (script, both, both)));
}

#[test]
fn the_same_files_can_be_locked() {
    assert_same(&[
        ("$L f $S $STATE f", "exclusive 0"),
        ("mkdir d; $L d $S $STATE d", "exclusive 0"),
        ("mkdir d; $L -s d/ $S $STATE d", "shared 0"),
        ("$L . $S $STATE .", "exclusive 0"),
        ("$L -s /dev/null $S true", "0"),
        ("mkfifo f; exec 7<>f; $L f $S $STATE f", "exclusive 0"),
        ("ln -s f link; $L link $S $STATE f", "exclusive 0"),
        (": >f; ln f link; $L link $S $STATE f", "exclusive 0"),
        (": >f; chmod 444 f; $PLAIN $L f $S $STATE f", "exclusive 0"),
        ("echo $STATE f >f; chmod +x f; $L f $S ./f", "exclusive 0"),
        ("cp /bin/sh sh; $L sh $S ./sh .state sh", "exclusive 0"),
        (r#"cp /bin/sh sh; ./sh -c "$L sh $S echo ran; :""#, "ran 0"),
        ("n=$(printf %0255d 0); $L $n $S $STATE $n", "exclusive 0"),
        (
            "d=$(printf %0250d/ $(seq 16)); mkdir -p $d; $L $d/f $S $STATE $d/f",
            "exclusive 0",
        ),
        (
            r#"n=$(printf 'a\n\377'); $L "$n" $S $STATE "$n""#,
            "exclusive 0",
        ),
        ("$L ./-f $S $STATE ./-f", "exclusive 0"),
        ("$L $N-f $S $STATE ./-f", "exclusive 0"),
        ("$L 9 $S $STATE 9", "exclusive 0"),
    ]);
}

#[test]
fn files_are_left_in_the_same_state() {
    assert_same(&[
        ("umask 027; $L f $S stat -c %a,%s f", "640,0 0"),
        (
            "echo a >f; touch -d @9 f; $L f $S true; stat -c %X,%Y,%s f",
            "9,9,2 0",
        ),
        (": >f.wait; $L f $S true; ls", "f f.wait 0"),
        ("mkfifo f.wait; $L -n f $S true", "0"),
        ("hold -x; $L -w .05 f $S true; ls -A | wc -l", "2 0"),
        (
            "hold -x; $L f $S true & blocked; kill $!; wait; ls -A | wc -l",
            "2 0",
        ),
    ]);
}

#[test]
fn the_same_requests_conflict() {
    assert_same(&[
        ("hold -x; $L -n f $S echo ran 2>&1", "1"),
        ("hold -x; $L -sn f $S echo ran", "1"),
        ("hold -s; $L -xn f $S echo ran", "1"),
        ("hold -s; $L -sn f $S echo ran", "ran 0"),
        ("$L f $S $L -n f $S echo ran", "1"),
        ("$L f $S $L -sn f $S echo ran", "1"),
        ("$L -s f $S $L -n f $S echo ran", "1"),
        ("$L -s f $S $L -sn f $S echo ran", "ran 0"),
        ("$L f $S true; $STATE f", "free 0"),
        (
            "hold -x; $L f $S echo b & blocked; echo a; flock -u 8; wait $!",
            "a b 0",
        ),
        (
            "hold -x; $L -w 50 f $S echo a & blocked; flock -u 8; wait $!",
            "a 0",
        ),
        (
            "hold -x; chmod 555 .; $PLAIN $L f $S echo a & blocked; chmod 755 .; flock -u 8; wait $!",
            "a 0",
        ),
    ]);
}

#[test]
fn waiters_block_neither_nested_readers_nor_a_free_lock() {
    let writer = "hold -s; $L f $S true 8>&- & blocked";
    // All threads must have stopped, or the waiter could still get the lock.
    let stop = r"kill -STOP $!; while grep -qv ') T ' /proc/$!/task/*/stat; do :; done; flock -u 8";
    let end = "kill -CONT $!; flock -u 8; wait $!";
    assert_same(&[
        (&format!("{writer}; $L -s f $S echo ran; {end}"), "ran 0"),
        (&format!("{writer}; $L -sn f $S echo ran; {end}"), "ran 0"),
        (
            &format!("{writer}; ($L -s f $S echo ran 8>&-); {end}"),
            "ran 0",
        ),
        (
            &format!("{writer}; {stop}; $L f $S echo ran; {end}"),
            "ran 0",
        ),
        (
            &format!("{writer}; {stop}; $L -n f $S echo ran; {end}"),
            "ran 0",
        ),
        (
            &format!("{writer}; {stop}; $L -sn f $S echo ran; {end}"),
            "ran 0",
        ),
    ]);
}

#[test]
fn options_have_the_same_effect() {
    assert_same(&[
        ("$L -e f $S $STATE f", "exclusive 0"),
        ("$L --exclusive f $S $STATE f", "exclusive 0"),
        ("$L --shared f $S $STATE f", "shared 0"),
        ("hold -x; $L --nb --nonblock --nonblocking f $S true", "1"),
        ("hold -x; $L -n -w 600 f $S true", "1"),
        ("hold -x; $L -n -E 0 f $S echo ran 2>&1", "0"),
        ("hold -x; $L -w 0 -E 3 -E 255 f $S true", "255"),
        ("hold -x; $L --timeout=.007 f $S true 2>&1", "1"),
        (
            "hold -x; $L --wait 1e-2 --conflict-exit-code 9 f $S true",
            "9",
        ),
        ("$L f -c 'echo a; exit 7'", "a 7"),
        ("SHELL=/bin/echo $L f --command a", "-c a 0"),
        ("$L f -c 'kill -9 $$'", "137"),
        ("echo a | $L f $S cat -s", "a 0"),
        ("$L f $S ls -l /proc/self/fd | grep -c '/f$'", "1 0"),
        ("$L -o f $S ls -l /proc/self/fd | grep -c '/f$'", "0 1"),
        ("$L --close f $S $STATE f", "exclusive 0"),
        ("$L -F f -c 'echo $$ >pid' & wait; grep -cx $! pid", "1 0"),
        ("$L --no-fork f $S $STATE f", "exclusive 0"),
        (
            "mkfifo p; $L -F f -c 'cat p &'; $STATE f; : >p",
            "exclusive 0",
        ),
        ("$L --verbose f $S true 2>&1 | wc -l", "2 0"),
        ("$L", "64"),
        ("$L f", "64"),
        ("$L f -c", "64"),
        ("$L -E 256 f $S true", "64"),
        ("$L -w soon f $S true", "64"),
        ("$L --unknown f $S true", "64"),
    ]);
}

#[test]
fn descriptors_are_locked_in_the_same_way() {
    assert_same(&[
        ("($L 9; $STATE f) 9>f; $STATE f", "exclusive free 0"),
        ("exec 9>f; $L -s 9; $STATE f", "shared 0"),
        (": >f; exec 9<f; $L -n 9; $STATE f", "exclusive 0"),
        ("exec 9<.; $L 9; $STATE .", "exclusive 0"),
        (": >f; ($L 0; $STATE f) <f", "exclusive 0"),
        ("exec 9<>f; $L 9; $L -n 9", "0"),
        ("exec 9<>f; $L 9; $L -u 9; $L -n f $S true", "0"),
        ("exec 9<>f; $L --unlock 9", "0"),
        ("exec 9>f; $L 9; $L -s 9; $L -sn f $S $STATE f", "shared 0"),
        ("exec 9<>f; $L -s 9; $L 9; $STATE f", "exclusive 0"),
        (
            "hold -s; exec 9<>f; $L -s 9; $L -n 9; flock -u 8; $L -n f $S true",
            "0",
        ),
        ("hold -x; $L -n -E 5 9 9>f 2>&1", "5"),
        (
            "hold -x; exec 9>f; $L -w .02 9; echo $?; flock -u 8; $STATE f",
            "1 free 0",
        ),
        (
            "hold -x; exec 9>f; $L 9 & blocked; flock -u 8; wait; $STATE f",
            "exclusive 0",
        ),
        ("exec 9>f; rm f; $L 9", "0"),
        ("$L 3 3>&-", "65"),
        ("$L 0 <&-", "65"),
        ("$L 1 >&-", "65"),
        ("$L -u 0 <&-", "65"),
    ]);
}

#[test]
fn differences_are_those_in_the_manual() {
    compare([
        ("$L missing/f $S true", "66", "71"),
        (": >f; chmod 0 f; $PLAIN $L f $S true", "66", "71"),
        ("$L '' $S true", "66", "64"),
        ("$L f $S ./missing", "69", "127"),
        ("$L f $S ./.state", "69", "126"),
        ("$L -s -x f $S true", "0", "64"),
        ("$L --excl f $S true", "0", "64"),
        ("$L -w 99999999 f $S true", "0", "64"),
        ("$L -u f $S true", "0", "64"),
        ("$L -- -f $S true", "0", "64"),
        ("$L -F -o f $S true", "64", "0"),
        (
            "mkfifo p; $L f -c 'setsid -f cat p'; $STATE f; : >p",
            "exclusive 0",
            "free 0",
        ),
        (
            "hold -x; $L f $S $STATE f & blocked; rm f; flock -u 8; wait",
            "free 0",
            "exclusive 0",
        ),
    ]);
}

#[test]
fn command_inherits_the_same_process_state() {
    for flag in ["-x", "-o", "-F"] {
        let pipe = format!("$L {flag} f -c 'kill -PIPE $$'");
        let mask = format!("env --block-signal=HUP,TERM $L {flag} f $S cat /proc/self/status");
        assert_same(&[
            (&pipe, "141"),
            (&format!("trap '' PIPE; {pipe}"), "0"),
            (&format!("{mask} | grep -c 'SigBlk.*4001$'"), "1 0"),
            (&format!("$L {flag} f $S echo a >&-"), "1"),
        ]);
    }
}

#[test]
fn executing_a_new_lock_file_needs_flock_only() {
    let script = "$L f -c 'cat /bin/sh >f; chmod +x f; ./f -c :'";
    assert_eq!(
        [FLOCK, OURS[0], OURS[1]].map(|tool| run(tool, script)),
        ["0", "126", "0"]
    );
}
