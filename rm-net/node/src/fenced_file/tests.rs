//! Tests for fenced files, including writers that crash between any two steps.

use tempfile::TempDir;

use super::*;

const STEPS: [WriteStep; 6] = [
    WriteStep::Admitted,
    WriteStep::ContentStaged,
    WriteStep::MarkStaged,
    WriteStep::MarkRaised,
    WriteStep::WriteRecorded,
    WriteStep::Replaced,
];

fn file() -> (TempDir, FencedFile) {
    let dir = tempfile::tempdir().expect("a directory");
    let file = FencedFile::new(dir.path().join("data")).expect("a name");
    (dir, file)
}

/// Runs a write that stops right after step `last`, as if its process had been killed.
fn die_after(file: &FencedFile, last: WriteStep, token: u64, content: &[u8]) {
    let mut died = false;
    let killed = file.replace(token, content, &mut |step| {
        if step != last {
            return Ok(());
        }
        died = true;
        Err(io::Error::other("killed"))
    });
    assert!(died, "the write reached {last:?}");
    killed.expect_err("killed");
}

fn content(file: &FencedFile) -> Vec<u8> {
    fs::read(&file.content).expect("there")
}

#[test]
fn stale_writer_is_rejected_and_changes_nothing() {
    let (_dir, file) = file();
    file.write(105, b"new").expect("admitted");
    let late = file.write(101, b"late").expect_err("late");
    let why = Refused::Late {
        token: 101,
        mark: 105,
    };
    assert!(matches!(late, FencedFileError::Refused { why: said, .. } if said == why));
    assert_eq!(content(&file), b"new");
}

#[test]
fn same_token_can_write_twice() {
    let (_dir, file) = file();
    file.write(105, b"once").expect("admitted");
    file.write(105, b"twice").expect("admitted");
    assert_eq!(content(&file), b"twice");
}

#[test]
fn readers_do_not_raise_mark_and_stale_readers_are_rejected() {
    let (_dir, file) = file();
    assert_eq!(file.read(104).expect("admitted"), None);
    file.write(105, b"new").expect("admitted");
    for reader in [120, 106] {
        let read = file.read(reader).expect("admitted");
        assert_eq!(read.as_deref(), Some(&b"new"[..]));
    }
    assert_eq!(file.mark().expect("sound").highest(), 105);
    assert!(matches!(
        file.read(104),
        Err(FencedFileError::Refused { .. })
    ));
}

#[test]
fn read_token_cannot_write() {
    let (_dir, file) = file();
    let why = Refused::NotExclusive { token: 104 };
    let refused = file.write(104, b"").expect_err("even");
    assert!(matches!(refused, FencedFileError::Refused { why: said, .. } if said == why));
}

#[test]
fn raised_mark_rejects_older_tokens_before_first_write() {
    let (_dir, file) = file();
    file.write(101, b"old").expect("admitted");
    file.raise_mark(105).expect("admitted");
    file.write(101, b"late").expect_err("late");
    assert_eq!(
        file.read(105).expect("admitted").as_deref(),
        Some(&b"old"[..])
    );
}

#[test]
fn raised_mark_rejects_no_concurrent_reader() {
    let (_dir, file) = file();
    file.write(101, b"old").expect("admitted");
    for token in [103, 104, 102] {
        file.raise_mark(token).expect("never rejected");
    }

    assert_eq!(file.mark().expect("sound").highest(), 105);
    assert_eq!(file.read(102).expect("valid").as_deref(), Some(&b"old"[..]));
}

#[test]
fn mark_without_a_last_write_rejects_only_writers() {
    let (_dir, file) = file();
    fs::write(&file.content, "old").expect("written");
    fs::write(&file.mark, "105\n").expect("written");

    file.write(103, b"late").expect_err("late");
    assert_eq!(file.read(104).expect("valid").as_deref(), Some(&b"old"[..]));
}

#[test]
fn concurrent_readers_all_raise_the_mark() {
    let (_dir, file) = file();
    thread::scope(|scope| {
        for token in [102, 104, 106, 108] {
            let file = &file;
            let timeout = Duration::from_secs(600);
            scope.spawn(move || file.raise_mark_within(token, timeout).expect("raised"));
        }
    });
    assert_eq!(file.mark().expect("sound").highest(), 109);
}

#[test]
fn raise_is_busy_during_a_write_unless_the_mark_is_high_enough() {
    let (_dir, file) = file();
    file.write(105, b"old").expect("admitted");
    let _locked = file.lock().expect("free");

    let raise = |token| file.raise_mark_within(token, Duration::ZERO);
    assert!(matches!(raise(106), Err(FencedFileError::Busy { .. })));
    raise(104).expect("nothing to raise");
}

#[test]
fn crash_at_any_step_leaves_content_intact_and_covered_by_mark() {
    for last in STEPS {
        let (_dir, file) = file();
        file.write(101, b"old").expect("admitted");
        die_after(&file, last, 105, b"new");
        let mark = file.mark().expect("sound").highest();
        match content(&file).as_slice() {
            b"old" => assert!([101, 105].contains(&mark), "{last:?}: {mark}"),
            b"new" => assert_eq!(mark, 105, "{last:?}"),
            torn => panic!("{last:?}: {torn:?}"),
        }
    }
}

#[test]
fn crash_at_any_step_never_exposes_content_newer_than_readers_token() {
    for last in STEPS {
        let (_dir, file) = file();
        file.write(101, b"old").expect("admitted");
        die_after(&file, last, 105, b"new");
        let before = file.read(102);
        let is_new = content(&file) == b"new";
        assert!(!is_new || before.is_err(), "{last:?}: {before:?}");
        assert!(file.read(106).is_ok(), "{last:?}");
    }
}

#[test]
fn crash_at_any_step_admits_same_and_later_tokens_but_not_older_ones() {
    for last in STEPS {
        for next in [105, 107] {
            let (_dir, file) = file();
            file.write(103, b"old").expect("admitted");
            die_after(&file, last, 105, b"died");
            file.write(101, b"late").expect_err("late");
            file.write(next, b"next").expect("admitted");
            assert_eq!(content(&file), b"next", "{last:?}");
            file.write(103, b"late").expect_err("late");
        }
    }
}

#[test]
fn crash_before_mark_is_raised_leaves_older_token_valid() {
    for last in [
        WriteStep::Admitted,
        WriteStep::ContentStaged,
        WriteStep::MarkStaged,
    ] {
        let (_dir, file) = file();
        file.write(101, b"old").expect("admitted");
        die_after(&file, last, 105, b"died");
        file.write(101, b"more").expect("nothing later was written");
        assert_eq!(content(&file), b"more", "{last:?}");
    }
}

/// The lock must cover the whole write. Otherwise a later holder could write between the token
/// check and the replacement.
#[test]
fn no_other_writer_runs_between_steps() {
    let (_dir, file) = file();
    let mut steps = Vec::new();
    let write = file.replace(105, b"new", &mut |step| {
        let other = file.write(107, b"other");
        assert!(
            matches!(other, Err(FencedFileError::Busy { .. })),
            "{step:?}"
        );
        steps.push(step);
        Ok(())
    });
    write.expect("admitted");
    assert_eq!(steps, STEPS);
    file.write(107, b"other").expect("free again");
}

#[test]
fn concurrent_reader_sees_complete_content_covered_by_its_token() {
    let (_dir, file) = file();
    file.write(101, b"old").expect("admitted");
    let write = file.replace(105, b"new", &mut |step| {
        match file.read(102) {
            Ok(read) => assert_eq!(read.as_deref(), Some(&b"old"[..]), "{step:?}"),
            Err(FencedFileError::Refused { .. }) => {
                assert!([WriteStep::WriteRecorded, WriteStep::Replaced].contains(&step));
            }
            Err(error) => panic!("{step:?}: {error}"),
        }
        Ok(())
    });
    write.expect("admitted");
}

#[test]
fn damaged_mark_is_rejected_and_left_unchanged() {
    let long = "1".repeat(1_000_000);
    for damaged in [
        "",
        "105",
        "x\n",
        "-1\n",
        "104\n",
        "99999999999999999999\n",
        &long,
    ] {
        let (_dir, file) = file();
        fs::write(&file.mark, damaged).expect("written");
        let refused = file.write(105, b"new").expect_err("damaged");
        assert!(matches!(refused, FencedFileError::Damaged { .. }));
        assert!(!file.content.exists());
        assert_eq!(fs::read(&file.mark).expect("there"), damaged.as_bytes());
    }
    let (_dir, file) = file();
    fs::write(&file.mark, [0xff, 0xfe, b'\n']).expect("written");
    assert!(matches!(file.mark(), Err(FencedFileError::Damaged { .. })));
}

#[test]
fn largest_mark_round_trips() {
    let (_dir, file) = file();
    file.write(u64::MAX, b"last").expect("admitted");
    assert_eq!(file.mark().expect("sound").highest(), u64::MAX);
}

#[test]
fn path_without_file_name_is_rejected_and_bare_name_uses_working_directory() {
    for path in ["", "/", "..", "a/.."] {
        let refused = FencedFile::new(path);
        assert!(
            matches!(refused, Err(FencedFileError::NoName { .. })),
            "{path}"
        );
    }
    let here = FencedFile::new("data").expect("a name");
    let dir = std::env::current_dir().expect("a working directory");
    assert_eq!(here.content, dir.join("data"));
}

#[test]
fn retry_rewrites_unchanged_mark() {
    let (_dir, file) = file();
    die_after(&file, WriteStep::MarkRaised, 105, b"failed");
    let mut steps = Vec::new();
    let retry = file.replace(105, b"again", &mut |step| {
        steps.push(step);
        Ok(())
    });
    retry.expect("admitted");
    assert_eq!(steps, STEPS);
}

#[test]
fn missing_directory_is_reported() {
    let (dir, _) = file();
    let file = FencedFile::new(dir.path().join("missing/data")).expect("a name");
    let error = file.write(105, b"").expect_err("missing").to_string();
    assert!(error.contains("missing/data.lock"), "{error}");
}
