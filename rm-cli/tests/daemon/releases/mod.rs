//! Tests that the files which a release wrote can still be used. Each folder is named after the
//! commit of its release. A folder may omit the files whose format did not change.
//!
//! Some files record their own inode or the boot ID, so that a copy is not trusted. The tests
//! replace only those records, and the checksum that covers them.

#[cfg(target_os = "linux")]
mod http_holds;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use rm_net::fenced_file::FencedFile;
use rm_test_support::cli::{Daemon, RMD};
use rm_test_support::net::connect_with;
use rm_test_support::process::{Running, program};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

const R3: &str = "6f68bc45";
const V0_1_1: &str = "62f01fb5";
const V0_1_2: &str = "b30faf3c";
const V0_1_3: &str = "f89978a2";
const V0_1_4: &str = "a976ffec";
const V0_1_6: &str = "87b2c61e";
const V0_2_0: &str = "6af93703";

/// Returns the path of a file that `release` wrote.
fn recorded(release: &str, name: &str) -> PathBuf {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/daemon/releases");
    releases.join(release).join(name)
}

fn read(path: &Path) -> Vec<u8> {
    fs::read(path).expect("the file exists")
}

/// Creates an empty file, and returns the identity that a release would record for it.
fn create(path: &Path) -> Value {
    let file = fs::File::create(path).and_then(|file| file.metadata());
    let file = file.expect("created");
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("a boot ID");
    json!({ "boot_id": boot_id.trim(), "device": file.dev(), "inode": file.ino() })
}

fn creation_time(path: &Path) -> Option<Duration> {
    let created = fs::metadata(path).expect("the file exists").created();
    created.ok()?.duration_since(SystemTime::UNIX_EPOCH).ok()
}

fn without_checksum(bytes: &[u8]) -> &[u8] {
    let (content, checksum) = bytes.split_last_chunk().expect("a checksum");
    assert_eq!(xxh3_64(content), u64::from_le_bytes(*checksum));
    content
}

fn write_with_checksum(path: &Path, parts: &[&[u8]]) {
    let mut bytes = parts.concat();
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    fs::write(path, bytes).expect("written");
}

#[cfg(feature = "objects")]
mod objects {
    use std::process::Output;

    use rm_test_support::cli::{objects, rmctl, rmd};
    use rm_test_support::process::{Listening, code, finish, stderr, stdout};
    use tempfile::TempDir;

    use super::*;

    /// Copies the recorded data directory `name` of a server `n0` to a new directory.
    fn unpack(release: &str, name: &str) -> TempDir {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path();
        // The folder of 0.1.4 has only the ledgers and the files that must match them.
        let base = (release == V0_1_4).then_some(V0_1_3);
        let sources = base.into_iter().chain([release]);
        let files = |source| fs::read_dir(recorded(source, name)).expect("a directory");
        for entry in sources.flat_map(files) {
            let entry = entry.expect("an entry");
            fs::write(data.join(entry.file_name()), read(&entry.path())).expect("written");
        }

        let state = data.join("state.json");
        let mut fields: Value = serde_json::from_slice(&read(&state)).expect("JSON");
        let lock = create(&data.join("lock"));
        replace_header(&data.join("borrowers"), |_| {
            let boot_id = lock["boot_id"].as_str().expect("a boot ID");
            format!("{} {boot_id}", fields["epoch"])
        });
        fields["lock"] = lock;
        fs::write(state, fields.to_string()).expect("written");

        let lists = ["counters-0", "counters-1"].map(|name| data.join(name));
        for list in lists.iter().filter(|list| list.exists()) {
            replace_header(list, |path| {
                let inode = fs::metadata(path).expect("the file exists").ino();
                let created = creation_time(path).unwrap_or_default();
                format!("{inode} {}", created.as_nanos())
            });
        }
        if data.join("ledgers").exists() {
            seal_ledgers(data);
        }
        dir
    }

    /// Replaces the fields that follow the name and the format in the first line of a list.
    fn replace_header(path: &Path, fields: impl FnOnce(&Path) -> String) {
        let text = fs::read_to_string(path).expect("text");
        let (header, lines) = text.split_once('\n').expect("a header");
        let kept = Vec::from_iter(header.split(' ').take(2)).join(" ");
        fs::write(path, format!("{kept} {}\n{lines}", fields(path))).expect("written");
    }

    fn seal_ledgers(data: &Path) {
        let bytes = read(&data.join("ledgers"));
        let ledgers = without_checksum(&bytes);
        let line_end = ledgers.iter().position(|&byte| byte == b'\n');
        let (header, ledgers) = ledgers.split_at(line_end.expect("a header"));
        let mut header: Value = serde_json::from_slice(header).expect("JSON");
        let seal = data.join("ledgers.seal");
        header["seal"]["inode"] = create(&seal)["inode"].take();
        let file = fs::metadata(&seal).expect("created");
        let changed = file.ctime() * 1_000_000_000 + file.ctime_nsec();
        header["seal"]["created_nanos"] =
            creation_time(&seal).map_or(json!(changed), |at| json!(at.as_nanos()));
        let header = header.to_string();
        write_with_checksum(&data.join("ledgers"), &[header.as_bytes(), ledgers]);
    }

    fn start(data: &Path) -> Listening {
        let mut command = rmd(data);
        command.args(["--name", "n0", "--objects", "--lock-types"]);
        command.arg(recorded(V0_1_1, "lock-types.toml"));
        Listening::start(&mut command).expect("rmd starts")
    }

    fn try_run(server: &Listening, args: &[&str]) -> Output {
        finish(rmctl(&[&["--endpoints", &server.address], args].concat()))
    }

    fn run(server: &Listening, args: &[&str]) -> Output {
        let output = try_run(server, args);
        assert_eq!(code(&output), Some(0), "{args:?}: {}", stderr(&output));
        output
    }

    fn assert_has_the_objects(server: &Listening) {
        let found = objects(&run(server, &["--json", "txn", "get", "n0:a", "n0:b"]));
        let values: Vec<_> = found
            .iter()
            .map(|object| object["value"].as_str())
            .collect();
        assert_eq!(values, [Some("1"), Some("2")]);
    }

    #[test]
    fn data_directory_keeps_its_counters_and_objects() {
        for release in [R3, V0_1_1, V0_1_2, V0_1_3, V0_1_4, V0_1_6, V0_2_0] {
            let data = unpack(release, "data");
            let server = start(data.path());
            let next = run(&server, &["counter", "invoices", "--add", "1"]);
            assert_eq!(stdout(&next), "42\n", "{release}");
            assert_has_the_objects(&server);
        }
    }

    /// The lock was held in the modes `A` and `C`. Its ledger has class groups and a digest.
    #[test]
    fn held_lock_of_a_declared_type_admits_only_compatible_modes() {
        for release in [V0_1_1, V0_1_2, V0_1_3, V0_1_4, V0_1_6, V0_2_0] {
            let data = unpack(release, "data");
            let server = start(data.path());
            let is_granted = ["B", "C"].map(|mode| {
                let lock = ["lock", "-n", "--type", "chain", "--mode", mode, "x"];
                code(&try_run(&server, &[&lock[..], &["--", "true"]].concat())) == Some(0)
            });
            assert_eq!(is_granted, [false, true]);
        }
    }

    #[test]
    fn only_the_listed_counters_are_in_doubt_after_a_crash() {
        for release in [V0_1_1, V0_1_2, V0_1_3, V0_1_6, V0_2_0] {
            let data = unpack(release, "crashed");
            let server = start(data.path());
            let unlisted = run(&server, &["counter", "orders", "--add", "1"]);
            assert_eq!(stdout(&unlisted), "1\n");
            let listed = stderr(&try_run(&server, &["counter", "invoices", "--add", "1"]));
            assert!(listed.contains("in doubt"), "{listed}");
        }
    }

    /// The agent `exporter` held a lock when the server crashed.
    #[test]
    fn awaited_client_is_named_after_a_crash() {
        for release in [V0_1_6, V0_2_0] {
            let data = unpack(release, "crashed-with-holder");
            let mut command = program(&RMD);
            command.args(["--name", "n0", "--listen", "127.0.0.1:0", "--log", "warn"]);
            command.arg("--data-dir").arg(data.path());
            let server = Running::start(command);
            let line = server.errors.find("has not claimed its locks");
            let line = line.expect("the server waits for the client");
            assert!(line.contains("exporter"), "{release}: {line}");
            assert!(!line.contains("locks="), "the locks are unknown: {line}");
        }
    }

    /// Both locks were released by force while their holder was paused, `closed` with `--now`.
    #[test]
    fn revoked_loan_stays_withheld_and_closed_loan_is_free() {
        let data = unpack(V0_2_0, "released");
        let server = start(data.path());
        let is_granted = ["closed", "revoked"]
            .map(|name| code(&try_run(&server, &["lock", "-n", name, "--", "true"])) == Some(0));
        assert_eq!(is_granted, [true, false]);
    }

    /// The server stopped while it was waiting for a dead client that had held `x`.
    #[test]
    fn loan_of_an_unknown_holder_stays_withheld() {
        let data = unpack(V0_2_0, "waiting");
        let server = start(data.path());
        let output = try_run(&server, &["lock", "-n", "x", "--", "true"]);
        assert_eq!(code(&output), Some(75), "{}", stderr(&output));
    }

    #[test]
    fn unfinished_operation_stays_in_the_journal() {
        let data = unpack(V0_2_0, "data");
        let listed = stdout(&run(&start(data.path()), &["op", "ls"]));
        assert!(
            listed.contains("18f932ba78e26124017ddff871c8b4ad"),
            "{listed}"
        );
    }

    #[test]
    fn backup_can_be_restored() {
        for release in [R3, V0_1_1, V0_1_2, V0_1_3, V0_1_6, V0_2_0] {
            let dir = tempfile::tempdir().expect("a directory");
            let mut restore = rmctl(&["restore", "--name", "n0", "--data-dir", "data"]);
            restore.arg(recorded(release, "backup"));
            restore.current_dir(dir.path());
            let output = finish(restore);
            assert_eq!(code(&output), Some(0), "{release}: {}", stderr(&output));
            assert_has_the_objects(&start(&dir.path().join("data")));
        }
    }
}

/// Connects a client with the state file of `release`. Returns the clients that the file listed
/// before and after.
async fn listed_clients(release: &str) -> (Value, Value) {
    let record = |text: &str| -> Value {
        serde_json::from_str(text.lines().nth(1).expect("a record")).expect("JSON")
    };
    let server = Daemon::start();
    let path = server.dir.path().join("client.state");
    let text = fs::read_to_string(recorded(release, "client.state")).expect("text");
    let mut old = record(&text);
    old["lock"] = create(&path);
    let header = text.lines().next().expect("a header");
    fs::write(&path, format!("{header}\n{old}\n")).expect("written");

    let _client = connect_with(&server.address, "client", |builder| {
        builder.state_file(&path)
    })
    .await;
    let mut new = record(&fs::read_to_string(&path).expect("read"));
    (old["clients"].take(), new["clients"].take())
}

/// R3 also listed clients whose work outlives their process, so its list is not trusted.
#[tokio::test]
async fn state_file_of_r3_is_accepted_but_proves_no_exit() {
    let (old, new) = listed_clients(R3).await;
    assert_ne!(new[0], old[0]);
    assert!(new[1].is_null(), "{new}");
}

#[tokio::test]
async fn state_file_proves_the_exit_of_its_client() {
    for release in [V0_1_1, V0_2_0] {
        let (old, new) = listed_clients(release).await;
        assert!(old[0].is_array(), "{release}: {old}");
        assert_eq!(new[1], old[0], "{release}");
    }
}

/// The ledgers have class groups, a value, forced releases, a revoked loan and an unknown loan.
#[test]
fn saved_ledgers_are_decoded_without_loss() {
    for directory in ["data", "released", "waiting"] {
        let bytes = read(&recorded(V0_2_0, directory).join("ledgers"));
        let mut parts = without_checksum(&bytes).splitn(2, |&byte| byte == b'\n');
        let saved = parts.nth(1).expect("ledgers follow the header");

        let (mut rest, mut encoded) = (saved, Vec::new());
        while !rest.is_empty() {
            let ledger = rm_wire::take_ledger(&mut rest).expect("a ledger");
            rm_wire::append_ledger(&ledger, &mut encoded).expect("encoded");
        }
        assert_eq!(encoded, saved, "{directory}");
    }
}

/// The file was written with the token 105, and its mark was then raised to 109.
#[test]
fn fenced_file_keeps_its_mark_and_its_last_write() {
    let file = FencedFile::new(recorded(V0_2_0, "fenced/data")).expect("a name");
    let mark = file.mark().expect("readable");
    assert!(mark.admit_write(107).is_err() && mark.admit_write(109).is_ok());
    assert_eq!(
        file.read(105).expect("not stale"),
        Some(b"content\n".to_vec())
    );
    file.read(104).expect_err("a later holder has written");
}

#[test]
fn handover_file_is_decoded() {
    for release in [R3, V0_1_1, V0_1_2, V0_1_3, V0_2_0] {
        assert_handover_is_decoded(release);
    }
}

/// The saved hello announces type 5002 with one mode, and the saved welcome has `checks_capitals`.
/// The file was written like those of `http_holds`, so its leases have not expired.
#[test]
fn handover_file_allows_a_change_of_an_unused_type() {
    let dir = tempfile::tempdir().expect("a directory");
    let used = read(&recorded(V0_1_1, "lock-types.toml"));
    let changed = br#"[[lock-type]]
        name = "unused"
        id = 5002
        modes = [
            { name = "A", access = "write", conflicts = ["A", "B"] },
            { name = "B", access = "read", conflicts = ["A"] },
        ]"#;
    fs::write(dir.path().join("types.toml"), [&used[..], changed].concat()).expect("written");

    let mut command = agent_with_handover(dir.path(), &recorded(V0_1_4, "agent.sock.handover"));
    command.args(["--lock-types", "types.toml"]);
    let agent = Running::start(command);
    let line = agent.errors.find("sessions of the previous agent");
    let line = line.expect("the agent reads the file");
    assert!(line.contains("clients=1"), "{line}");
}

/// Copies a handover file into `dir`, and returns the command of the agent that finds it there.
fn agent_with_handover(dir: &Path, file: &Path) -> Command {
    let path = dir.join("agent.sock.handover");
    let identity = create(&path);
    let offsets = fs::read_to_string("/proc/self/timens_offsets").ok();
    let seal = (identity, creation_time(&path), "agent.sock", offsets);
    let seal = serde_json::to_string(&seal).expect("JSON");
    // The seal is field 2, and the last occurrence of a field wins.
    let length = [seal.len() as u8 | 0x80, (seal.len() >> 7) as u8];
    let bytes = read(file);
    let old = without_checksum(&bytes);
    write_with_checksum(&path, &[old, &[0x12], &length, seal.as_bytes()]);

    let mut command = program(&RMD);
    command.current_dir(dir).env_remove("STATE_DIRECTORY");
    command.args(["--agent", "--name", "agent", "--log", "info"]);
    command.args([
        "--listen",
        "unix:agent.sock",
        "--creditor",
        "unix:server.sock",
    ]);
    command
}

/// The file holds readings of a clock that starts at boot, so its leases may or may not have expired.
/// The agent checks the leases only after it has decoded the whole file.
fn assert_handover_is_decoded(release: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = agent_with_handover(dir.path(), &recorded(release, "agent.sock.handover"));
    command.arg("--lock-types");
    command.arg(recorded(V0_1_1, "lock-types.toml"));
    let agent = Running::start(command);
    let line = agent.errors.find("sessions of the previous agent");
    let line = line.expect("the agent reads the file");
    assert!(
        line.contains("clients=1") || line.contains("its leases have expired"),
        "{release}: {line}"
    );
}
