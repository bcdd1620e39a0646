//! The commands of the two programs: `rmd`, the daemon, and `rmctl`, the tool.
//!
//! ```text
//! agent    rmd --agent: where it listens, and how rmctl finds it
//! args     the flags of both, and what makes a name or a number of seconds acceptable
//! exit     exit codes, and failures: a sentence, a hint, a code
//! output   what goes to standard output: text for people, JSON for programs
//! serve    rmd
//! lock     rmctl lock: a command under a lock; hold takes one without a command
//! inspect  rmctl ls, show; pages: what a server lists; merge: what several do
//! why      rmctl why: who waits for whom; top, tree, watch, wait: the commands of these names
//! servers  all servers that a question about locks concerns
//! contact  one server, for those who ask or order each by itself
//! status, members, release, drain: the commands of these names
//! schema   what JSON looks like; manual: completions and manual pages
//! dlm      rmd --dlm and rmctl dlm: programs that were written for libdlm
//! doctor   rmctl doctor: what is wrong, and what to change
//! counter  rmctl counter: a number that all nodes count on
//! backup   rmctl backup and restore; objects: the object databases of servers
//! bench    rmctl bench
//! demo     rmctl demo: a server and clients as processes, real work under locks, a verdict
//! ```
//!
//! **Rules.** Results go to standard output, everything else to standard error. With `--json` both are JSON: one
//! object a line. A command returns its exit code or a `Failure`; only the functions here end the process,
//! so guards and temporary files are always dropped first.
//!
//! The main thread drives the main future and starts all child processes. That matters: on Linux a child's
//! parent-death signal is tied to the thread that started it.

#![cfg(unix)]

use std::process::ExitCode;

use rm_core::resource::ResourceType;
use rm_node::internal::TypeList;
use tokio::runtime::{Builder, Runtime};

use self::args::{Rmctl, RmctlCommand};
use self::io::exit::{Exit, Failure};
use self::io::output::Output;

mod args;
mod host;
mod io;
mod remote;
mod report;
mod rmctl;
pub(crate) mod rmd;

/// Runs `rmctl` with the arguments of the process.
#[must_use]
pub fn rmctl() -> ExitCode {
    if let Some(exit) = lock::started_anew() {
        return exit;
    }
    let args: Rmctl = match args::parse() {
        Ok(args) => args,
        Err(exit) => return exit.into(),
    };
    let output = Output::new(args.json);
    output.finish("rmctl", run(args, output))
}

/// The daemon `rmd`, with the resource types that it is to know: the whole of it is one line of `main`.
///
/// ```no_run
/// # use std::process::ExitCode;
/// fn main() -> ExitCode {
///     rm_net::Daemon::new().run()
/// }
/// ```
///
/// A type of your own takes one more: `Daemon::new().register(MyType).run()`.
#[derive(Clone, Debug, Default)]
pub struct Daemon {
    types: TypeList,
}

impl Daemon {
    /// The daemon as it comes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// One more resource type, beside those that this project brings.
    ///
    /// # Panics
    /// If a registered type has the same number.
    #[must_use]
    pub fn register<T: ResourceType>(mut self, resource_type: T) -> Self {
        self.types.register(resource_type);
        self
    }

    /// Runs with the flags of the process until a signal ends it.
    #[must_use]
    pub fn run(self) -> ExitCode {
        let (told, output) = match serve::settings() {
            Ok(told) => told,
            Err(exit) => return exit.into(),
        };
        let serve = |runtime: Runtime| runtime.block_on(serve::run(told, self.types, output));
        // Sessions have threads of their own; signals and HTTP need no more than this one.
        output.finish("rmd", one_thread().and_then(serve))
    }
}

fn run(args: Rmctl, output: Output) -> Result<Exit, Failure> {
    let endpoints = &args.endpoints;
    // The demonstration brings its own server, which speaks plain text on this machine.
    if !matches!(
        args.command,
        RmctlCommand::Demo(_) | RmctlCommand::DemoClient(_)
    ) {
        #[cfg(feature = "tls")]
        endpoints::set_transport(args.tls.transport(None)?);
        #[cfg(not(feature = "tls"))]
        endpoints::set_transport(args.tls.transport()?);
    }
    match args.command {
        RmctlCommand::Completions(completions) => manual::completions(&completions),
        RmctlCommand::Man(man) => manual::pages(&man),
        RmctlCommand::Bench(bench) => threads()?.block_on(bench::run(endpoints, &bench, output)),
        RmctlCommand::Counter(args) => {
            let command = counter::run(endpoints, &args, output);
            one_thread()?.block_on(old_servers::explain(endpoints, Some("counters"), command))
        }
        RmctlCommand::Demo(demo) => one_thread()?.block_on(demo::run(&demo, output)),
        #[cfg(target_os = "linux")]
        RmctlCommand::Dlm(dlm) => dlm::command::run(dlm, output),
        RmctlCommand::Doctor(doctor) => {
            one_thread()?.block_on(doctor::run(endpoints, &doctor, output))
        }
        RmctlCommand::Drain(drain) => one_thread()?.block_on(drain::run(endpoints, &drain, output)),
        RmctlCommand::DemoClient(client) => threads()?.block_on(demo::client::run(&client)),
        RmctlCommand::DemoServer(server) => one_thread()?.block_on(demo::server::run(&server)),
        RmctlCommand::Hold(hold) => {
            let command = hold::run(endpoints, &hold, output);
            let feature = hold.wanted.mode.map(|_| "--mode");
            one_thread()?.block_on(old_servers::explain(endpoints, feature, command))
        }
        RmctlCommand::Increment(increment) => increment::run(&increment.file),
        RmctlCommand::Lock(lock) => {
            let command = lock::run(endpoints, &lock, output);
            let feature = lock.wanted.mode.map(|_| "--mode");
            one_thread()?.block_on(old_servers::explain(endpoints, feature, command))
        }
        RmctlCommand::Ls(ls) => one_thread()?.block_on(inspect::ls(endpoints, ls, output)),
        RmctlCommand::Members => one_thread()?.block_on(members::run(endpoints, output)),
        RmctlCommand::Release(release) => {
            one_thread()?.block_on(release::run(endpoints, &release, output))
        }
        RmctlCommand::Schema(schema) => schema::run(&schema),
        RmctlCommand::Show(show) => one_thread()?.block_on(inspect::show(endpoints, &show, output)),
        RmctlCommand::Top(top) => one_thread()?.block_on(top::run(endpoints, top, output)),
        RmctlCommand::Tree(tree) => one_thread()?.block_on(tree::run(endpoints, tree, output)),
        RmctlCommand::Backup(args) => one_thread()?.block_on(backup::run(endpoints, &args, output)),
        #[cfg(feature = "objects")]
        RmctlCommand::Restore(args) => backup::restore::run(&args, output),
        RmctlCommand::Objects(args) => {
            one_thread()?.block_on(objects::run(endpoints, args, output))
        }
        RmctlCommand::Op(op) => one_thread()?.block_on(op::run(endpoints, op, output)),
        RmctlCommand::Txn(txn) => one_thread()?.block_on(txn::run(endpoints, txn, output)),
        RmctlCommand::Wait(wait) => one_thread()?.block_on(wait::run(endpoints, &wait, output)),
        RmctlCommand::Watch(watch) => one_thread()?.block_on(watch::run(endpoints, &watch, output)),
        RmctlCommand::Why(why) => one_thread()?.block_on(why::run(endpoints, &why, output)),
        RmctlCommand::Status => one_thread()?.block_on(status::run(endpoints, output)),
    }
}

/// A runtime for a command that waits more than it works: it starts no threads.
fn one_thread() -> Result<Runtime, Failure> {
    start(Builder::new_current_thread())
}

/// A runtime with a thread for each core.
fn threads() -> Result<Runtime, Failure> {
    start(Builder::new_multi_thread())
}

fn start(mut builder: Builder) -> Result<Runtime, Failure> {
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| Failure::system("cannot start the runtime", &error))
}
