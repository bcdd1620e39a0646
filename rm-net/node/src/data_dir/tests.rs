//! Tests of the data directory across restarts, failed writes, copies and changes of role.

use rm_protocol::coordination::{Remembered, SeenView};

use super::membership::{MemberDir, RecordedCluster};
use super::*;
use crate::sys::durable::staged;

const LEASE: Duration = Duration::from_secs(15);
const NO_RECORDS: RecordPlan = RecordPlan {
    state_home: None,
    addresses: Vec::new(),
};

fn open(dir: &Path, lease: Duration) -> (Store, Option<Duration>) {
    Store::open(FixedPath::new(dir), lease, IfEmpty::Grant, 0, &NO_RECORDS).expect("usable")
}

#[test]
fn every_start_has_a_later_epoch() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = open(dir.path(), LEASE).0.epoch();
    let second = open(dir.path(), LEASE).0.epoch();
    assert!(first > 3_000_000 && second == first + 1);
}

#[test]
fn start_waits_only_if_loans_are_outstanding() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut store, trusted) = open(dir.path(), LEASE);
    assert_eq!(trusted, None);
    store.set_lent().expect("written");
    drop(store);
    let (mut store, trusted) = open(dir.path(), LEASE);
    assert_eq!(trusted, Some(LEASE));
    store.set_all_back().expect("written");
    drop(store);
    assert_eq!(open(dir.path(), LEASE).1, None);
}

#[test]
fn a_shorter_lease_does_not_shorten_the_wait_for_loans_under_the_longer_one() {
    let dir = tempfile::tempdir().expect("a directory");
    open(dir.path(), LEASE).0.set_lent().expect("written");
    let short = Duration::from_secs(2);
    assert_eq!(open(dir.path(), short).1, Some(LEASE));
    assert_eq!(
        open(dir.path(), short).1,
        Some(LEASE),
        "the longer lease still applies after another restart"
    );
}

/// Returns the borrowers that a server finds after a crash and after `change` to the directory.
#[cfg(target_os = "linux")]
fn borrowers_after_crash(change: impl FnOnce(&Path)) -> Option<BTreeSet<Incarnation>> {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path(), LEASE).0;
    store.set_lent().expect("written");
    // An open file stays in memory, even on a busy machine.
    let _list = fs::File::open(dir.path().join("borrowers")).expect("readable");
    drop(store);

    change(dir.path());
    open(dir.path(), LEASE).0.former_borrowers().cloned()
}

/// Keeps only the content of the list of borrowers, as a remount does.
#[cfg(target_os = "linux")]
fn reload_borrowers(dir: &Path) {
    let list = dir.join("borrowers");
    fs::copy(&list, staged(&list)).expect("copied");
    publish(&list).expect("renamed");
}

#[test]
#[cfg(target_os = "linux")]
fn list_of_borrowers_is_trusted_only_if_it_has_stayed_in_memory() {
    assert!(borrowers_after_crash(|_| {}).is_some());

    // Emulators may lack the marks.
    let has_marks = os::file::lacks_memory_mark(&tempfile::tempfile().expect("a file"));
    assert_eq!(borrowers_after_crash(reload_borrowers).is_none(), has_marks);
}

#[test]
#[cfg(target_os = "linux")]
fn list_of_borrowers_from_release_6af93703_needs_no_mark() {
    let borrowers = borrowers_after_crash(|dir| {
        let state = fs::read_to_string(dir.join(STATE)).expect("readable");
        let released = state.replace(r#","marks_borrowers":true"#, "");
        fs::write(dir.join(STATE), released).expect("written");
        reload_borrowers(dir);
    });
    assert!(borrowers.is_some());
}

#[test]
fn a_second_server_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let _first = open(dir.path(), LEASE);
    let second = Store::open(
        FixedPath::new(dir.path()),
        LEASE,
        IfEmpty::Grant,
        0,
        &NO_RECORDS,
    );
    assert!(matches!(second, Err(StartError::DataDirInUse { .. })));
}

#[test]
fn lease_is_recorded_rounded_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let lease = LEASE + Duration::from_nanos(1);
    let mut store = open(dir.path(), lease).0;
    store.set_lent().expect("written");
    drop(store);
    let trusted = open(dir.path(), LEASE).1;
    assert!(trusted.is_some_and(|trusted| trusted >= lease));
}

#[test]
fn state_is_rewritten_after_a_failed_write() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let mut store = open(&data, LEASE).0;
    store.set_lent().expect("written");
    fs::remove_dir_all(&data).expect("removed");
    store.set_all_back().expect_err("the directory is missing");
    store
        .set_lent()
        .expect_err("the directory is still missing");
    fs::create_dir(&data).expect("made");
    store.set_lent().expect("written");
    let on_disk = read(&data.join(STATE)).expect("sound").expect("there");
    assert!(on_disk.lent);
}

#[test]
fn write_to_full_disk_keeps_the_old_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path(), LEASE).0;
    store.set_lent().expect("written");
    // Makes the next write fail, as a full disk would.
    fs::create_dir(staged(&dir.path().join(STATE))).expect("made");
    store.set_all_back().expect_err("the disk is full");
    store.set_lent().expect("this state is already on disk");
    drop(store);
    assert_eq!(
        read(&dir.path().join(STATE))
            .expect("sound")
            .map(|state| state.lent),
        Some(true)
    );
}

#[test]
fn out_of_range_state_is_reported_as_damaged() {
    for (epoch, lease_ms) in [(0, 15_000), (7, u64::MAX), (7, 999)] {
        let dir = tempfile::tempdir().expect("a directory");
        let text =
            format!("{{\"format\":1,\"epoch\":{epoch},\"lease_ms\":{lease_ms},\"lent\":true}}");
        fs::write(dir.path().join(STATE), text).expect("written");
        let refused = Store::open(
            FixedPath::new(dir.path()),
            LEASE,
            IfEmpty::Grant,
            0,
            &NO_RECORDS,
        );
        assert!(
            matches!(refused, Err(StartError::DataDamaged { .. })),
            "epoch {epoch}, lease {lease_ms} ms"
        );
    }
}

#[test]
fn a_damaged_state_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join(STATE), b"{\"format\": 1, \"ep").expect("written");
    let refused = Store::open(
        FixedPath::new(dir.path()),
        LEASE,
        IfEmpty::Grant,
        0,
        &NO_RECORDS,
    );
    assert!(matches!(refused, Err(StartError::DataDamaged { .. })));
    assert_eq!(
        fs::read(dir.path().join(STATE)).expect("there"),
        b"{\"format\": 1, \"ep"
    );
}

/// Copies the files of `dir` into a new directory.
fn copy_of(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().expect("a directory");
    for entry in fs::read_dir(dir).expect("readable") {
        let entry = entry.expect("readable");
        fs::copy(entry.path(), copy.path().join(entry.file_name())).expect("copied");
    }
    copy
}

fn open_member(dir: &Path) -> MemberDir {
    MemberDir::open(FixedPath::new(dir), LEASE).expect("usable")
}

fn seen() -> SeenView {
    SeenView {
        epoch: 900_000_000,
        founded: 7,
        origin: None,
        ancestors: [3].into_iter().collect(),
        lease: Duration::from_secs(60),
    }
}

fn recorded() -> RecordedCluster {
    RecordedCluster {
        seen: seen(),
        addresses: Vec::new(),
    }
}

#[test]
fn a_standalone_server_names_the_cluster_of_its_directory_after_each_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = recorded();
    cluster.seen.origin = Some(Origin {
        run: 4,
        epoch: 7,
        former_lease: Duration::ZERO,
    });
    open_member(dir.path())
        .record_view(cluster)
        .expect("written");
    for _ in 0..2 {
        assert_eq!(open(dir.path(), LEASE).0.ancestors().runs(), [4, 3]);
    }
}

#[test]
fn ancestors_keep_the_format_of_release_f89978a2() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = r#"{"format":1,"epoch":9,"founded":7,"lease_ms":60000,"addresses":[],
        "origin":{"run":4,"epoch":7,"former_lease_ms":0},"ancestors":[3]}"#;
    fs::write(dir.path().join("cluster.json"), cluster).expect("written");

    drop(open(dir.path(), LEASE));
    let state = fs::read_to_string(dir.path().join("state.json")).expect("readable");
    assert!(state.contains(r#""ancestors":[4,3]"#), "{state}");
}

#[test]
fn member_files_of_release_87b2c61e_are_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = r#"{"format":1,"epoch":3688229,"founded":3688228,"lease_ms":6000,"origin":{"run":4959504757057465513,"epoch":3688228,"former_lease_ms":0},"addresses":["127.0.0.1:35395","127.0.0.1:45039"]}"#;
    let member = r#"{"format":1,"reg":2,"lock":{"boot_id":"e4568a2c-0cd7-4f3f-8692-c49b807983dd","device":65024,"inode":10020583}}"#;
    fs::write(dir.path().join("cluster.json"), cluster).expect("written");
    fs::write(dir.path().join("member.json"), member).expect("written");
    drop(open_member(dir.path()));

    let cluster = recorded_cluster(dir.path()).expect("readable");
    let RecordedCluster { seen, addresses } = cluster.expect("a cluster");
    assert_eq!((seen.epoch, seen.founded), (3_688_229, 3_688_228));
    assert_eq!(addresses, ["127.0.0.1:35395", "127.0.0.1:45039"]);
}

#[test]
fn member_files_of_release_6af93703_are_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = r#"{"format":1,"epoch":3694809,"founded":3694808,"lease_ms":6000,"origin":{"run":5990713827193023478,"epoch":3694808,"former_lease_ms":0},"addresses":["127.0.0.1:42687","127.0.0.1:33895"]}"#;
    let member = r#"{"format":1,"reg":5,"lock":{"boot_id":"7142f1f0-3c90-40d9-9878-5a8b25922fdb","device":65024,"inode":10027491}}"#;
    fs::write(dir.path().join("cluster.json"), cluster).expect("written");
    fs::write(dir.path().join("member.json"), member).expect("written");
    drop(open_member(dir.path()));

    let cluster = recorded_cluster(dir.path()).expect("readable");
    let RecordedCluster { seen, addresses } = cluster.expect("a cluster");
    assert_eq!((seen.epoch, seen.founded), (3_694_809, 3_694_808));
    assert_eq!(addresses, ["127.0.0.1:42687", "127.0.0.1:33895"]);
}

#[test]
fn a_copy_trusts_neither_the_clean_flag_nor_the_list_of_borrowers() {
    for is_lent in [false, true] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut original = open(dir.path(), LEASE).0;
        if is_lent {
            original.set_lent().expect("written");
        }
        let copy = copy_of(dir.path());
        let later = original.next_epoch(0).expect("written");
        let (store, trusted) = open(copy.path(), LEASE);
        assert_eq!((trusted, store.former_borrowers()), (Some(LEASE), None));
        assert!(store.epoch() > later);
    }
}

#[test]
fn a_state_without_a_lock_identity_opens_as_before() {
    let dir = tempfile::tempdir().expect("a directory");
    let text = r#"{"format":1,"epoch":7,"lease_ms":15000,"lent":false}"#;
    fs::write(dir.path().join(STATE), text).expect("written");
    let (store, trusted) = open(dir.path(), LEASE);
    assert_eq!((store.epoch(), trusted), (8, None));
}

#[test]
fn a_standalone_server_waits_out_the_cluster_that_its_directory_belonged_to() {
    let dir = tempfile::tempdir().expect("a directory");
    open_member(dir.path())
        .record_view(recorded())
        .expect("written");
    for _restart_during_the_wait in 0..2 {
        let (store, trusted) = open(dir.path(), LEASE);
        assert!(trusted > Some(seen().lease) && store.epoch() > seen().epoch);
        assert_eq!(store.former_borrowers(), None);
    }
    open(dir.path(), LEASE).0.set_all_back().expect("written");
    assert_eq!(open(dir.path(), LEASE).1, None);
}

#[test]
fn a_member_knows_the_last_epoch_of_a_standalone_server_in_its_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let epoch = open(dir.path(), LEASE).0.epoch();
    assert_eq!(open_member(dir.path()).standalone_epoch, epoch);
}

#[test]
fn a_member_refuses_a_copy_of_a_standalone_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open(dir.path(), LEASE));
    let opened = MemberDir::open(FixedPath::new(copy_of(dir.path()).path()), LEASE);
    assert!(matches!(opened, Err(StartError::DataDirStandsAlone { .. })));
}

#[test]
fn registration_from_older_version_identifies_cluster_but_does_not_prove_death() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("member.json"), r#"{"format":1,"reg":5}"#).expect("written");
    let member = open_member(dir.path());
    let remembered = member.remembered;
    assert!(matches!(
        remembered,
        Some(Remembered::Registration { reg: 5, .. })
    ));
    assert!(!member.proves_death_of(5, &seen()));
}

#[cfg(target_os = "linux")]
#[test]
fn only_the_original_directory_proves_a_death_and_only_in_the_same_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = open_member(dir.path());
    first.record_view(recorded()).expect("written");
    first.record_registration(5).expect("written");
    assert!(!open_member(copy_of(dir.path()).path()).proves_death_of(5, &seen()));
    drop(first);
    let second = open_member(dir.path());
    assert!(second.proves_death_of(5, &seen()));
    let origin = Some(Origin {
        run: 1,
        epoch: seen().epoch + 1,
        former_lease: seen().lease,
    });
    assert!(!second.proves_death_of(5, &SeenView { origin, ..seen() }));
}

fn open_waiting(dir: &Path) -> (Store, Option<Duration>) {
    Store::open(FixedPath::new(dir), LEASE, IfEmpty::Wait, 0, &NO_RECORDS).expect("usable")
}

/// Rewrites `state.json` as an older version does, which drops the fields that it does not know.
fn run_older_version(dir: &Path, epoch: u32) {
    let text = format!(r#"{{"format":1,"epoch":{epoch},"lease_ms":15000,"lent":false}}"#);
    fs::write(dir.join(STATE), text).expect("written");
}

#[test]
fn waiting_start_on_an_empty_directory_takes_the_next_minute_and_waits_for_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let lost_epoch = first_epoch();
    let (store, trusted) = open_waiting(dir.path());
    let DirectoryPast::MaybeLost(wait) = store.past() else {
        panic!("{:?}", store.past());
    };
    assert!(store.epoch() > lost_epoch);
    assert!(minutes_since_2020(SystemTime::now() + wait) >= store.epoch());
    assert!(wait <= Duration::from_secs(60));
    assert_eq!((trusted, store.former_borrowers()), (Some(LEASE), None));
}

#[test]
fn every_start_repeats_the_wait_until_one_has_finished_it() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open_waiting(dir.path()));
    drop(open_waiting(dir.path()));
    let (mut store, trusted) = open_waiting(dir.path());
    assert!(matches!(store.past(), DirectoryPast::WaitInterrupted(_)));
    assert_eq!((trusted, store.former_borrowers()), (Some(LEASE), None));

    store.end_wait().expect("written");
    drop(store);
    assert_eq!(open_waiting(dir.path()).0.past(), DirectoryPast::Recorded);
}

#[test]
fn opting_out_ends_an_interrupted_wait() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open_waiting(dir.path()));
    let (store, trusted) = open(dir.path(), LEASE);
    assert_eq!((store.past().until_next_minute(), trusted), (None, None));
    assert_eq!(store.origin().expect("set").former_lease, Duration::ZERO);
}

#[test]
fn directory_that_returns_catches_up_with_a_server_that_ran_without_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let stand_in_epoch = first_epoch() - 1;
    run_older_version(dir.path(), 7);
    let (store, trusted) = open_waiting(dir.path());
    assert!(store.epoch() > stand_in_epoch);
    assert_eq!((store.past(), trusted), (DirectoryPast::Recorded, None));
}

#[test]
fn origin_survives_a_restart_and_differs_between_directories() {
    let [one, other] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let origin = |dir: &tempfile::TempDir| open(dir.path(), LEASE).0.origin().expect("set");
    assert_eq!(origin(&one), origin(&one));
    assert_ne!(origin(&one).run, origin(&other).run);
}

#[test]
fn counters_are_unknown_after_an_older_version_has_crashed() {
    let dir = tempfile::tempdir().expect("a directory");
    let epoch = open(dir.path(), LEASE).0.epoch();
    assert!(open(dir.path(), LEASE).0.counters().is_some());
    run_older_version(dir.path(), epoch + 2);
    for _ in 0..2 {
        assert_eq!(open(dir.path(), LEASE).0.counters(), None);
    }
}

#[test]
fn renamed_directory_admits_no_borrower_even_if_its_path_exists_again() {
    let parent = tempfile::tempdir().expect("a directory");
    let (path, renamed) = (parent.path().join("data"), parent.path().join("old"));
    let mut notes = LoanNotes::Disk(open(&path, LEASE).0);
    fs::rename(&path, &renamed).expect("renamed");
    fs::create_dir(&path).expect("created");
    let error = notes.set_lent().expect_err("another directory");
    assert!(error.to_string().contains("renamed"), "{error}");
    fs::rename(&renamed, &path).expect("renamed");
    notes.set_lent().expect("the directory is back");
}

#[test]
fn waiting_start_treats_a_backup_that_is_restored_in_place_as_a_copy() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open(dir.path(), LEASE));
    let files = [STATE, "counters-0"].map(|name| dir.path().join(name));
    let backup = files.clone().map(|path| fs::read(path).expect("readable"));
    let later = open(dir.path(), LEASE).0.epoch();
    for (path, bytes) in files.iter().zip(backup) {
        fs::write(path, bytes).expect("written");
    }
    let (store, trusted) = open_waiting(dir.path());
    assert!(store.epoch() > later && trusted == Some(LEASE));
}
