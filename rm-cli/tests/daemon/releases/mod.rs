//! Tests that the files which release `6f68bc45` wrote can still be used.
//!
//! Some files record their own inode, so that a copy is not trusted. The tests replace only that
//! record, and the checksum that covers it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rm_test_support::cli::{Daemon, RMD};
use rm_test_support::process::{Running, program};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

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
    use rm_test_support::cli::{objects, rmctl, rmd};
    use rm_test_support::process::{Listening, code, finish, stderr, stdout};

    use super::*;

    /// Restores the directory of a server `n0` that stopped cleanly.
    fn unpack(data: &Path) {
        for (name, bytes) in [
            ("borrowers", &include_bytes!("6f68bc45/data/borrowers")[..]),
            ("name", include_bytes!("6f68bc45/data/name")),
            ("objects.db", include_bytes!("6f68bc45/data/objects.db")),
            ("objects.json", include_bytes!("6f68bc45/data/objects.json")),
        ] {
            fs::write(data.join(name), bytes).expect("written");
        }
        let state = include_bytes!("6f68bc45/data/state.json");
        let mut state: Value = serde_json::from_slice(state).expect("JSON");
        state["lock"] = create(&data.join("lock"));
        fs::write(data.join("state.json"), state.to_string()).expect("written");

        let ledgers = without_checksum(include_bytes!("6f68bc45/data/ledgers"));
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
        Listening::start(rmd(data).args(["--name", "n0", "--objects"])).expect("rmd starts")
    }

    fn run(server: &Listening, args: &[&str]) -> std::process::Output {
        let output = finish(rmctl(&[&["--endpoints", &server.address], args].concat()));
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
        let data = tempfile::tempdir().expect("a directory");
        unpack(data.path());
        let server = start(data.path());
        let next = run(&server, &["counter", "invoices", "--add", "1"]);
        assert_eq!(stdout(&next), "42\n");
        assert_has_the_objects(&server);
    }

    #[test]
    fn backup_can_be_restored() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("backup"), include_bytes!("6f68bc45/backup")).expect("written");
        let mut restore = rmctl(&["restore", "--name", "n0", "--data-dir", "data", "backup"]);
        restore.current_dir(dir.path());
        let output = finish(restore);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
        assert_has_the_objects(&start(&dir.path().join("data")));
    }
}

/// The release also listed clients whose work outlives their process, so its list is not trusted.
#[tokio::test]
async fn state_file_is_accepted_but_proves_no_exit() {
    let record = |text: &str| -> Value {
        serde_json::from_str(text.lines().nth(1).expect("a record")).expect("JSON")
    };
    let server = Daemon::start();
    let path = server.dir.path().join("client.state");
    let text = include_str!("6f68bc45/client.state");
    let mut old = record(text);
    old["lock"] = create(&path);
    let header = text.lines().next().expect("a header");
    fs::write(&path, format!("{header}\n{old}\n")).expect("written");

    let builder = rm_net::Client::builder().endpoint(&server.address);
    let _client = builder
        .state_file(&path)
        .connect()
        .await
        .expect("connected");
    let new = record(&fs::read_to_string(&path).expect("read"));
    assert_ne!(new["clients"][0], old["clients"][0]);
    assert!(new["clients"][1].is_null(), "{new}");
}

/// The file holds readings of a clock that starts at boot, so its leases may or may not have expired.
/// The agent checks the leases only after it has decoded the whole file.
#[test]
fn handover_file_is_decoded() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("agent.sock.handover");
    let identity = create(&path);
    let offsets = fs::read_to_string("/proc/self/timens_offsets").ok();
    let seal = (identity, creation_time(&path), "agent.sock", offsets);
    let seal = serde_json::to_string(&seal).expect("JSON");
    // The seal is field 2, and the last occurrence of a field wins.
    let length = [seal.len() as u8 | 0x80, (seal.len() >> 7) as u8];
    let old = without_checksum(include_bytes!("6f68bc45/agent.sock.handover"));
    write_with_checksum(&path, &[old, &[0x12], &length, seal.as_bytes()]);

    let mut command = program(&RMD);
    command
        .current_dir(dir.path())
        .env_remove("STATE_DIRECTORY");
    command.args(["--agent", "--name", "agent", "--log", "info"]);
    command.args([
        "--listen",
        "unix:agent.sock",
        "--creditor",
        "unix:server.sock",
    ]);
    let agent = Running::start(command);
    let line = agent.errors.find("sessions of the previous agent");
    let line = line.expect("the agent reads the file");
    assert!(
        line.contains("clients=1") || line.contains("its leases have expired"),
        "{line}"
    );
}
