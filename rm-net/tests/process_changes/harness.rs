//! Helpers that isolate a test, fork it, and start servers without an async runtime.
#![expect(unsafe_code, reason = "`fork` and `_exit` are C functions")]

use std::future::IntoFuture;
use std::io::{PipeWriter, Read as _, pipe};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::pin::Pin;
use std::process::Command;
use std::task::{Context, Waker};
use std::{env, fs};

use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, alarm, fork};
use rm_core::runtime::block_on;
use rm_net::{Client, Node, NodeBuilder};
use rm_test_support::net::{LONG_LEASE, connect};
pub(crate) use rm_test_support::process::TIMEOUT;
use rm_test_support::wait::wait_at_most;
use tempfile::TempDir;

/// Set in the process that runs the body of a test.
const IS_ISOLATED: &str = "PROCESS_CHANGES_IS_ISOLATED";

/// Runs the calling test again in a new process, and calls `body` there.
pub(crate) fn isolated(body: impl FnOnce()) {
    if env::var_os(IS_ISOLATED).is_some() {
        alarm::set(3 * TIMEOUT.as_secs() as u32);
        return body();
    }
    // The closure's type is named `TARGET::MODULE::TEST::{{closure}}`.
    let path = std::any::type_name_of_val(&body).split("::");
    let name = path.skip(1).take(2).collect::<Vec<_>>().join("::");
    let output = Command::new(env::current_exe().expect("the test program"))
        .args(["--exact", &name, "--nocapture", "--test-threads=1"])
        .env(IS_ISOLATED, "1")
        .output()
        .expect("the test program starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}\n{stderr}", output.status);
    assert!(stdout.contains("1 passed"), "{stdout}");
}

/// Forks, and passes `inherited` to `body` in the child. In the parent, returns the child's PID and
/// `inherited`.
fn spawn<T>(inherited: T, body: impl FnOnce(T)) -> (Pid, T) {
    // SAFETY: The child uses only the allocator, which the C library keeps usable, and the code
    // under test. It never returns into the test harness.
    match unsafe { fork() }.expect("the process forks") {
        ForkResult::Parent { child } => (child, inherited),
        ForkResult::Child => {
            alarm::set(2 * TIMEOUT.as_secs() as u32);
            let outcome = catch_unwind(AssertUnwindSafe(|| body(inherited)));
            // SAFETY: `_exit` has no preconditions.
            unsafe { nix::libc::_exit(outcome.is_err().into()) }
        }
    }
}

/// Runs `body` in a forked child, and fails if it panics or hangs. Returns the parent's copy of
/// `inherited`.
#[track_caller]
pub(crate) fn in_child<T>(inherited: T, body: impl FnOnce(T)) -> T {
    let (child, inherited) = spawn(inherited, body);
    assert_eq!(waitpid(child, None), Ok(WaitStatus::Exited(child, 0)));
    inherited
}

/// A forked child that keeps all inherited descriptors open until this value is dropped.
pub(crate) struct IdleChild(#[expect(dead_code, reason = "closing it ends the child")] PipeWriter);

impl IdleChild {
    pub(crate) fn start() -> Self {
        let (mut reader, writer) = pipe().expect("a pipe");
        let (_, writer) = spawn(writer, |writer| {
            alarm::cancel();
            drop(writer);
            let _ = reader.read(&mut [0]);
        });
        Self(writer)
    }
}

/// Waits until all other threads are asleep.
///
/// Call this before forking. The standard library holds a mutex while a thread starts or ends, and
/// a child that is forked at that moment cannot start threads.
pub(crate) fn until_threads_sleep() {
    wait_at_most(TIMEOUT, "the other threads sleep", || {
        let tasks = fs::read_dir("/proc/self/task").expect("the list of threads");
        let states = tasks.map(|task| fs::read_to_string(task?.path().join("stat")));
        let is_asleep = |stat: &String| stat.contains(") S ");
        states
            .filter(|stat| !stat.as_ref().is_ok_and(is_asleep))
            .count()
            == 1
    });
}

/// Blocks until `future` completes.
pub(crate) fn wait<F: IntoFuture>(future: F) -> F::Output {
    block_on(future.into_future())
}

/// Polls `future` once, and returns it after checking that it is pending.
#[track_caller]
pub(crate) fn pending<F: IntoFuture>(future: F) -> Pin<Box<F::IntoFuture>> {
    let mut future = Box::pin(future.into_future());
    let poll = future
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()));
    assert!(poll.is_pending());
    future
}

/// A server in this process that listens on a Unix socket.
pub(crate) struct TestServer {
    pub(crate) node: Node,
    pub(crate) dir: TempDir,
}

impl TestServer {
    pub(crate) fn start() -> Self {
        Self::with(|builder| builder)
    }

    pub(crate) fn with(configure: impl FnOnce(NodeBuilder) -> NodeBuilder) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let node = wait(configure(builder(dir.path())).start()).expect("the server starts");
        Self { node, dir }
    }

    pub(crate) fn endpoint(&self) -> String {
        endpoint(self.dir.path())
    }

    pub(crate) fn client(&self) -> Client {
        wait(connect(&self.endpoint(), "client"))
    }
}

/// Returns a builder for a server whose socket and data are in `dir`.
pub(crate) fn builder(dir: &Path) -> NodeBuilder {
    let builder = Node::builder().name("n1").listen(endpoint(dir));
    builder
        .wait_if_empty(false)
        .data_dir(dir.join("data"))
        .lease(LONG_LEASE)
}

fn endpoint(dir: &Path) -> String {
    format!("unix:{}", dir.join("socket").display())
}
