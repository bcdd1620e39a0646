//! Tests of servers that follow each other at one address, on the same or another data directory.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use rm_core::handover::history::MissingValues;
use rm_core::id::{Boot, Incarnation, NodeId, ResourceKey};
use rm_process::FixedPath;
use rm_protocol::cluster::SavedLedgers;
use tempfile::TempDir;

use super::file::RECORD_BYTES;
use super::places::DIRECTORY;
use super::*;
use crate::data_dir::{DirectoryPast, IfEmpty, LoanNotes, NameChange, STATE, Store};

const LEASE: Duration = Duration::from_secs(600);
const ADDRESS: &str = "127.0.0.1:7600";
const CLIENT: Incarnation = Incarnation {
    node: NodeId(1),
    boot: Boot(1),
};

/// A directory with a user's state directory and several data directories.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn start(&self, dir: &str) -> (Store, Option<Duration>) {
        self.start_at(ADDRESS, dir, None)
    }

    fn start_at(&self, address: &str, dir: &str, wait: Option<bool>) -> (Store, Option<Duration>) {
        self.try_start(address, dir, wait).expect("usable")
    }

    fn try_start(
        &self,
        address: &str,
        dir: &str,
        wait: Option<bool>,
    ) -> Result<(Store, Option<Duration>), StartError> {
        let plan = RecordPlan {
            state_home: Some(self.path("home/state")),
            addresses: vec![address.parse().expect("an address")],
        };
        let if_empty = IfEmpty::of(wait, &plan.addresses);
        Store::open(FixedPath::new(self.path(dir)), LEASE, if_empty, 0, &plan)
    }

    /// Creates the socket file `name`, and returns its address.
    fn socket(&self, name: &str) -> String {
        UnixListener::bind(self.path(name)).expect("bound");
        format!("unix:{}", self.path(name).display())
    }

    fn records(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path("home/state").join(DIRECTORY));
        let entries = entries.into_iter().flatten();
        entries.map(|it| it.expect("readable").path()).collect()
    }

    fn stored(&self) -> StoredRecord {
        let bytes = fs::read(&self.records()[0]).expect("readable");
        parse(&bytes).expect("intact").expect("written")
    }

    fn change_record(&self, change: impl FnOnce(&mut StoredRecord)) {
        let mut stored = self.stored();
        change(&mut stored);
        let bytes = serde_json::to_vec(&stored).expect("encoded");
        fs::write(&self.records()[0], bytes).expect("written");
    }
}

fn lend(store: Store) -> LoanNotes {
    let mut notes = LoanNotes::Disk(store);
    notes.set_lent().expect("written");
    notes.add_borrower(CLIENT, "client").expect("written");
    notes
}

/// Ends a server as a clean stop does.
fn save(store: Store) {
    store.save_ledgers(&SavedLedgers {
        epoch: Some(store.epoch()),
        lease: LEASE,
        renewal_pause: Duration::ZERO,
        missing: MissingValues::Doubted(BTreeSet::new()),
        books: Vec::new(),
    });
}

fn waits_for_lost_directory(store: &Store) -> bool {
    store.past().until_next_minute().is_some()
}

#[test]
fn only_a_local_server_is_exempt_from_the_first_wait() {
    for (address, wait, waits) in [
        (ADDRESS, None, false),
        ("[::1]:7600", None, false),
        ("unix:/nonexistent/rmd.sock", None, false),
        ("0.0.0.0:7600", None, true),
        ("10.0.0.1:7600", None, true),
        (ADDRESS, Some(true), true),
        ("10.0.0.1:7600", Some(false), false),
    ] {
        let (_, trusted) = Machine::new().start_at(address, "data", wait);
        assert_eq!(trusted.is_some(), waits, "{address} {wait:?}");
    }
}

#[test]
fn one_network_address_ends_the_exemption() {
    let addresses = [ADDRESS, "10.0.0.1:7600"].map(|it| it.parse().expect("an address"));
    assert_eq!(IfEmpty::of(None, &addresses), IfEmpty::Wait);
}

#[test]
fn successor_waits_out_the_loans_of_a_lost_directory_in_a_higher_epoch() {
    let machine = Machine::new();
    let mut lost = lend(machine.start("lost").0);
    let raised = lost.store().expect("open").next_epoch(first_epoch() + 100);
    drop(lost);

    let (store, trusted) = machine.start("empty");
    assert!(store.epoch() > raised.expect("written"));
    assert_eq!((trusted, store.former_borrowers()), (Some(LEASE), None));
    assert_eq!(store.past(), DirectoryPast::MaybeLost(Duration::ZERO));
}

#[test]
fn loans_outlast_a_second_loss_during_the_wait() {
    let machine = Machine::new();
    drop(lend(machine.start("first").0));
    drop(machine.start("second"));
    assert_eq!(machine.start("third").1, Some(LEASE));
}

#[test]
fn successor_does_not_wait_after_the_last_client_has_left() {
    let machine = Machine::new();
    lend(machine.start("lost").0).remove_borrower(CLIENT);
    let lost_epoch = machine.stored().server.epoch;

    let (store, trusted) = machine.start("empty");
    assert!(store.epoch() > lost_epoch && trusted.is_none());
}

#[test]
fn restart_on_the_same_directory_waits_only_for_its_listed_borrowers() {
    let machine = Machine::new();
    drop(lend(machine.start("data").0));
    let (store, _) = machine.start("data");
    let expected = os::process::boot_id().map(|_| BTreeSet::from([CLIENT]));
    assert_eq!(store.former_borrowers(), expected.as_ref());
}

#[test]
fn loans_expire_only_when_a_lease_has_passed_on_both_clocks() {
    let at = |wall, uptime| ClockReading {
        wall: Duration::from_secs(wall),
        uptime: Duration::from_secs(uptime),
    };
    let stored = StoredRecord {
        server: ServerRecord {
            service: 1,
            epoch: 1,
            lease: Some(Duration::from_secs(15)),
            has_counters: false,
        },
        written: at(1_000, 100),
    };
    for (now, has_loans) in [
        (at(1_016, 116), true),
        (at(1_020, 120), false),
        // The wall clock was set.
        (at(9_000, 101), true),
        (at(500, 101), true),
        // The machine has restarted.
        (at(9_000, 5), true),
        (at(9_000, 20), false),
    ] {
        assert_eq!(stored.at(now).lease.is_some(), has_loans, "{now:?}");
    }
}

#[test]
fn successor_does_not_start_while_its_predecessor_runs() {
    let machine = Machine::new();
    let running = lend(machine.start("first").0);
    let refused = machine.try_start(ADDRESS, "second", None).err();
    assert!(
        matches!(refused, Some(StartError::Listen { .. })),
        "{refused:?}"
    );

    drop(running);
    assert_eq!(machine.start("second").1, Some(LEASE));
}

#[test]
fn refresh_restores_a_deleted_record() {
    let machine = Machine::new();
    let mut notes = lend(machine.start("lost").0);
    fs::remove_dir_all(machine.path("home")).expect("removed");
    notes.store().expect("open").records.refresh();
    drop(notes);
    assert_eq!(machine.start("empty").1, Some(LEASE));
}

#[test]
fn returning_directory_discards_its_ledgers_and_waits_for_the_loans_of_its_stand_in() {
    let machine = Machine::new();
    save(machine.start("original").0);
    drop(lend(machine.start("stand-in").0));

    let (mut store, trusted) = machine.start("original");
    assert_eq!((trusted, store.counters()), (Some(LEASE), None));
    assert!(store.take_ledgers().is_none());
}

#[test]
fn two_services_that_take_turns_keep_their_ledgers() {
    let machine = Machine::new();
    save(machine.start("one").0);
    save(machine.start("other").0);
    let other_epoch = machine.stored().server.epoch;

    let (mut store, trusted) = machine.start("one");
    assert!(store.epoch() > other_epoch && trusted.is_none());
    assert!(store.take_ledgers().is_some());
}

#[test]
fn snapshot_from_an_earlier_epoch_loses_its_counters() {
    let machine = Machine::new();
    save(machine.start("data").0);
    machine.change_record(|stored| stored.server.epoch += 100);
    let later_epoch = machine.stored().server.epoch;

    let (mut store, _) = machine.start("data");
    assert!(store.epoch() > later_epoch);
    assert!(store.take_ledgers().is_none() && store.counters().is_none());
}

#[test]
fn snapshot_from_before_the_first_client_waits_for_that_client() {
    let machine = Machine::new();
    let (store, _) = machine.start("data");
    let state = machine.path("data").join(STATE);
    let snapshot = fs::read(&state).expect("readable");
    drop(lend(store));
    fs::write(state, snapshot).expect("written");
    assert_eq!(machine.start("data").1, Some(LEASE));
}

#[test]
fn record_applies_only_to_the_addresses_that_its_server_covered() {
    for (first, second, waits) in [
        (ADDRESS, "127.0.0.1:7601", false),
        (ADDRESS, "127.0.0.2:7600", false),
        ("0.0.0.0:7600", ADDRESS, true),
        ("[::]:7600", ADDRESS, true),
    ] {
        let machine = Machine::new();
        drop(lend(machine.start_at(first, "lost", None).0));
        let (_, trusted) = machine.start_at(second, "empty", None);
        assert_eq!(trusted.is_some(), waits, "{first} {second}");
    }
}

#[test]
fn opting_out_neither_reads_nor_writes_a_record() {
    let machine = Machine::new();
    drop(lend(machine.start("lost").0));
    let epoch = machine.stored().server.epoch;

    let (store, trusted) = machine.start_at(ADDRESS, "empty", Some(false));
    assert!(trusted.is_none() && store.records().is_none());
    assert_eq!(machine.stored().server.epoch, epoch);
}

#[test]
fn record_inside_the_data_directory_gives_no_exemption() {
    let machine = Machine::new();
    assert!(waits_for_lost_directory(&machine.start("home").0));
    assert!(!machine.path("home/state").exists());
}

#[test]
fn directory_that_other_users_can_write_gives_no_exemption() {
    let machine = Machine::new();
    let dir = machine.path("home/state").join(DIRECTORY);
    fs::create_dir_all(&dir).expect("created");
    fs::set_permissions(dir, fs::Permissions::from_mode(0o777)).expect("changed");
    assert!(waits_for_lost_directory(&machine.start("data").0));
}

#[test]
fn damaged_record_gives_no_exemption_and_is_replaced() {
    let machine = Machine::new();
    drop(machine.start("lost"));
    fs::write(&machine.records()[0], [0; RECORD_BYTES]).expect("written");

    let (store, _) = machine.start("empty");
    assert!(waits_for_lost_directory(&store));
    assert_eq!(machine.stored().server.epoch, store.epoch());
}

#[test]
fn missing_record_does_not_delay_a_directory_with_a_past() {
    let machine = Machine::new();
    drop(machine.start_at(ADDRESS, "data", Some(false)));
    fs::write(machine.path("home"), "not a directory").expect("written");
    assert_eq!(machine.start("data").1, None);
}

#[test]
fn start_removes_only_the_records_that_constrain_no_successor() {
    let (past, future) = (first_epoch() - 1, first_epoch() + 100);
    for (epoch, lease, is_running, is_kept) in [
        (past, None, false, false),
        (past, None, true, true),
        (past, Some(LEASE), false, true),
        (future, None, false, true),
    ] {
        let machine = Machine::new();
        let running = Some(machine.start("first")).filter(|_| is_running);
        machine.change_record(|it| (it.server.epoch, it.server.lease) = (epoch, lease));
        let record = machine.records().remove(0);

        drop(machine.start_at("127.0.0.1:7601", "second", None));
        assert_eq!(record.exists(), is_kept, "{epoch} {lease:?} {is_running}");
        drop(running);
    }
}

#[test]
fn record_of_release_6af93703_is_read() {
    let text = r#"{"server":{"service":15764700766179084846,"epoch":3694808,"lease":{"secs":600,"nanos":0}},"written":{"wall":{"secs":1799525306,"nanos":318650464},"uptime":{"secs":3000000868,"nanos":448919955}}}"#;
    let stored = parse(format!("{text:256}").as_bytes()).expect("intact");
    let stored = stored.expect("written");
    assert_eq!(stored.at(stored.written).lease, Some(LEASE));
    assert_eq!(serde_json::to_string(&stored).expect("encoded"), text);
}

#[test]
fn longest_record_fits_the_size_that_release_6af93703_reads() {
    let nanos = Duration::from_nanos(999_999_999);
    let centuries = Duration::from_secs(99_999_999_999) + nanos;
    let stored = StoredRecord {
        server: ServerRecord {
            service: u64::MAX,
            epoch: u32::MAX,
            lease: Some(LEASE_MAX + nanos),
            has_counters: true,
        },
        written: ClockReading {
            wall: centuries,
            uptime: centuries,
        },
    };
    assert!(serde_json::to_vec(&stored).expect("encoded").len() <= RECORD_BYTES);
}

fn change_counter(store: &mut Store, change: fn(ResourceKey) -> NameChange) {
    let name = ResourceKey::new(b"invoices").expect("a name");
    store.change_counters(&[change(name)]).expect("written");
}

#[test]
fn doubt_about_counters_outlasts_a_second_loss() {
    let machine = Machine::new();
    change_counter(&mut machine.start("first").0, NameChange::Add);
    drop(machine.start("second"));
    assert_eq!(machine.start("third").0.counters(), None);
}

#[test]
fn deleted_counter_causes_no_doubt() {
    let machine = Machine::new();
    let (mut lost, _) = machine.start("lost");
    change_counter(&mut lost, NameChange::Add);
    change_counter(&mut lost, NameChange::Remove);
    drop(lost);
    assert!(machine.start("empty").0.counters().is_some());
}

#[test]
fn record_with_counters_is_never_obsolete() {
    let machine = Machine::new();
    change_counter(&mut machine.start("first").0, NameChange::Add);
    machine.change_record(|stored| stored.server.epoch = 1);
    let record = machine.records().remove(0);

    drop(machine.start_at("127.0.0.1:7601", "second", None));
    assert!(record.exists());
}

#[test]
fn hung_write_refuses_clients_only_while_a_successor_would_rely_on_the_record() {
    for (wait, is_admitted) in [(Some(true), true), (None, false)] {
        let machine = Machine::new();
        drop(machine.start("data"));
        let (store, _) = machine.start_at(ADDRESS, "data", wait);
        let hung_write = Arc::clone(&store.records.state.lock().unpoisoned().files[0].lock);

        let mut notes = LoanNotes::Disk(store);
        notes.set_lent().expect("written");
        assert_eq!(notes.add_borrower(CLIENT, "client").is_ok(), is_admitted);

        drop(hung_write);
        notes.add_borrower(CLIENT, "client").expect("written");
        assert_eq!(machine.stored().server.lease, Some(LEASE));
    }
}

#[test]
fn link_next_to_a_socket_is_left_alone_and_gives_no_exemption() {
    for link in [std::os::unix::fs::symlink, fs::hard_link] {
        let machine = Machine::new();
        fs::write(machine.path("other"), "").expect("written");
        link(machine.path("other"), machine.path("s.address-record")).expect("linked");

        let (store, _) = machine.start_at(&machine.socket("s"), "data", None);
        assert!(waits_for_lost_directory(&store));
        assert_eq!(fs::read(machine.path("other")).expect("readable"), b"");
    }
}

#[test]
fn socket_inside_the_data_directory_relies_on_the_state_directory_alone() {
    let machine = Machine::new();
    fs::create_dir(machine.path("data")).expect("created");
    let (store, _) = machine.start_at(&machine.socket("data/s"), "data", None);
    assert!(!waits_for_lost_directory(&store));
    assert!(!machine.path("data/s.address-record").exists());
}
