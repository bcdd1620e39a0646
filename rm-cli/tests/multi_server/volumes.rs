//! Tests of the demo `examples/volumes.sh`. Three nodes create, resize and delete volumes, and one
//! node crashes in each phase.

use std::process::{Command, Output};

use rm_test_support::cli::cluster::DaemonCluster;
use rm_test_support::cli::objects;
use rm_test_support::process::{code, finish, stderr, stdout};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/volumes.sh");

/// Returns a command that runs the script against node `at`.
fn volumes(cluster: &DaemonCluster, at: usize, args: &[&str]) -> Command {
    let mut command = Command::new(SCRIPT);
    let rmctl = std::path::Path::new(env!("CARGO_BIN_EXE_rmctl"));
    let dir = rmctl.parent().expect("rmctl has a parent directory");
    let path = std::env::var("PATH").unwrap_or_default();
    command.args(args);
    command.env("PATH", format!("{}:{path}", dir.display()));
    command.env("RM_ENDPOINTS", &cluster.servers[at].address);
    command.env("NODES", NODES.join(" "));
    command
}

/// Runs the script. When the operation reaches `phase`, kills both its `rmctl` process and the
/// node `victim`.
fn dies(
    cluster: &DaemonCluster,
    at: usize,
    args: &[&str],
    (phase, victim): (&str, usize),
) -> Output {
    let dir = tempfile::tempdir().expect("a directory");
    let killer = dir.path().join("kill.sh");
    let victim = cluster.servers[victim].child.id();
    let text =
        format!("[ \"$1\" != '{phase}' ] || kill -9 {victim} $(cut -d' ' -f4 /proc/$PPID/stat)\n");
    std::fs::write(&killer, text).expect("written");
    let mut command = volumes(cluster, at, args);
    command.env("AT_PHASE", format!("sh {}", killer.display()));
    finish(command)
}

/// Returns the size of a volume according to each node, or `None` for a node that has no such
/// volume.
fn sizes_of(cluster: &DaemonCluster, volume: &str) -> Vec<Option<String>> {
    let names = NODES.map(|node| format!("{node}:volumes/{volume}"));
    let mut args = vec!["--json", "txn", "get"];
    args.extend(names.iter().map(String::as_str));

    let output =
        cluster.servers[0].until_output(&args, |output| objects(output).len() == NODES.len());
    let value = |seen: &serde_json::Value| seen["value"].as_str().map(String::from);
    objects(&output).iter().map(value).collect()
}

mod timed {
    use super::*;

    #[test]
    fn volumes_stay_consistent_when_a_node_crashes_in_each_phase() {
        let Some(mut cluster) = DaemonCluster::start(&NODES, &["--lease", "2s", "--objects"])
        else {
            return;
        };
        let steps = [
            (["create", "v0", "10"], "prepare", Some("10")),
            (["resize", "v0", "20"], "commit", Some("20")),
            (["delete", "v0", ""], "clean up", None),
        ];
        for (index, (args, phase, expected)) in steps.into_iter().enumerate() {
            let victim = (index + 1) % NODES.len();
            let died = dies(&cluster, index, &args, (phase, victim));
            assert_ne!(code(&died), Some(0), "{}", stdout(&died));
            cluster.restart(victim, NODES[victim]);
            let sizes = sizes_of(&cluster, "v0");
            assert!(
                sizes.iter().all(|size| *size == sizes[0]),
                "{phase}: {sizes:?}"
            );

            let refused = finish(volumes(&cluster, victim, &args));
            let left = stderr(&refused);
            assert_eq!(code(&refused), Some(1), "{left}");
            assert!(left.contains(&format!("in phase '{phase}'")), "{left}");
            let id = left
                .split("--after ")
                .nth(1)
                .and_then(|rest| rest.split(',').next());
            let mut again = volumes(&cluster, victim, &args);
            again.env("AFTER", id.expect("the error suggests --after"));
            let again = finish(again);
            assert_eq!(code(&again), Some(0), "{}", stderr(&again));
            let expected = expected.map(String::from);
            assert_eq!(sizes_of(&cluster, "v0"), vec![expected; NODES.len()]);
        }
    }
}
