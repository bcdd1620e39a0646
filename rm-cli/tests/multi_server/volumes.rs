//! Tests of the demo `examples/volumes.sh`. Three nodes create, resize and delete volumes, and one
//! node crashes in each phase.

use std::process::{Command, Output};
use std::time::Instant;

use rm_net::testing::Etcd;
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::process::{TIMEOUT, code, finish, stderr, stdout};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/volumes.sh");

struct Cluster {
    nodes: Vec<Daemon>,
    coordinator: String,
    _etcd: Etcd,
}

/// Returns the flags for one node.
fn flags<'a>(name: &'a str, coordinator: &'a str) -> [&'a str; 7] {
    let member = ["--coordinator", coordinator, "--name", name];
    let [a, b, c, d] = member;
    [a, b, c, d, "--lease", "2s", "--objects"]
}

impl Cluster {
    fn start() -> Option<Self> {
        let etcd = Etcd::start()?;
        let coordinator = format!("etcd={}", etcd.endpoint());
        let nodes = NODES.map(|name| Daemon::start_with(&flags(name, &coordinator)));
        let cluster = Self {
            nodes: nodes.into(),
            coordinator,
            _etcd: etcd,
        };
        cluster.until_all_members_joined();
        Some(cluster)
    }

    /// Waits until each node has all three nodes in its view.
    fn until_all_members_joined(&self) {
        let start = Instant::now();
        let sees_all = |node: &Daemon| {
            let output = node.run(&["--json", "members"]);
            let members = || {
                objects(&output).remove(0)["members"]
                    .as_array()
                    .map(Vec::len)
            };
            code(&output) == Some(0) && members() == Some(NODES.len())
        };
        while !self.nodes.iter().all(sees_all) {
            assert!(start.elapsed() < TIMEOUT, "the cluster never formed");
        }
    }

    /// Returns a command that runs the script against node `at`.
    fn volumes(&self, at: usize, args: &[&str]) -> Command {
        let mut command = Command::new(SCRIPT);
        let rmctl = std::path::Path::new(env!("CARGO_BIN_EXE_rmctl"));
        let dir = rmctl.parent().expect("rmctl has a parent directory");
        let path = std::env::var("PATH").unwrap_or_default();
        command.args(args);
        command.env("PATH", format!("{}:{path}", dir.display()));
        command.env("RM_ENDPOINTS", &self.nodes[at].address);
        command.env("NODES", NODES.join(" "));
        command
    }

    /// Runs the script. When the operation reaches `phase`, kills both its `rmctl` process and the
    /// node `victim`.
    fn dies(&self, at: usize, args: &[&str], (phase, victim): (&str, usize)) -> Output {
        let dir = tempfile::tempdir().expect("a directory");
        let killer = dir.path().join("kill.sh");
        let victim = self.nodes[victim].child.id();
        let text = format!(
            "[ \"$1\" != '{phase}' ] || kill -9 {victim} $(cut -d' ' -f4 /proc/$PPID/stat)\n"
        );
        std::fs::write(&killer, text).expect("written");
        let mut command = self.volumes(at, args);
        command.env("AT_PHASE", format!("sh {}", killer.display()));
        finish(command)
    }

    fn revive(&mut self, victim: usize) {
        let flags = flags(NODES[victim], &self.coordinator);
        self.nodes[victim].kill_and_start_again_with(&flags);
        self.until_all_members_joined();
    }

    /// Returns the size of a volume according to each node, or `None` for a node that has no such
    /// volume.
    fn sizes(&self, volume: &str) -> Vec<Option<String>> {
        let names = NODES.map(|node| format!("{node}:volumes/{volume}"));
        let mut args = vec!["--json", "txn", "get"];
        args.extend(names.iter().map(String::as_str));
        let start = Instant::now();
        loop {
            let output = self.nodes[0].run(&args);
            let seen = objects(&output);
            if seen.len() == NODES.len() {
                let value = |seen: &serde_json::Value| seen["value"].as_str().map(String::from);
                return seen.iter().map(value).collect();
            }
            assert!(start.elapsed() < TIMEOUT, "{}", stderr(&output));
        }
    }
}

#[test]
fn volumes_stay_consistent_when_a_node_crashes_in_each_phase() {
    let Some(mut cluster) = Cluster::start() else {
        return;
    };
    let steps = [
        (["create", "v0", "10"], "prepare", Some("10")),
        (["resize", "v0", "20"], "commit", Some("20")),
        (["delete", "v0", ""], "clean up", None),
    ];
    for (index, (args, phase, expected)) in steps.into_iter().enumerate() {
        let victim = (index + 1) % NODES.len();
        let died = cluster.dies(index, &args, (phase, victim));
        assert_ne!(code(&died), Some(0), "{}", stdout(&died));
        cluster.revive(victim);
        let sizes = cluster.sizes("v0");
        assert!(
            sizes.iter().all(|size| *size == sizes[0]),
            "{phase}: {sizes:?}"
        );

        let refused = finish(cluster.volumes(victim, &args));
        let left = stderr(&refused);
        assert_eq!(code(&refused), Some(1), "{left}");
        assert!(left.contains(&format!("in phase '{phase}'")), "{left}");
        let id = left
            .split("--after ")
            .nth(1)
            .and_then(|rest| rest.split(',').next());
        let mut again = cluster.volumes(victim, &args);
        again.env("AFTER", id.expect("the error suggests --after"));
        let again = finish(again);
        assert_eq!(code(&again), Some(0), "{}", stderr(&again));
        let expected = expected.map(String::from);
        assert_eq!(cluster.sizes("v0"), vec![expected; NODES.len()]);
    }
}
