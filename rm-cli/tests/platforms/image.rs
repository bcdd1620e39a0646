//! The test of `packaging/Containerfile`.

use std::process::Command;

use rm_test_support::built::{artifact, workspace_root};

use crate::prepared;

#[test]
fn image_builds_and_serves_a_lock() {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.args(["bash", "rm-cli/tests/platforms/image.sh"]);
    command
        .arg(prepared())
        .arg(artifact(""))
        .arg(scratch.path());

    let status = command.current_dir(workspace_root()).status();
    assert!(status.expect("unshare starts").success());
}
