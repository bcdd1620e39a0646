//! The `rmd` daemon, which runs as a standalone server, a cluster member or a relay.
//!
//! | Module | Contents |
//! |---|---|
//! | `settings` | The settings from flags, environment and file, with their sources |
//! | `values`, `warnings` | Validation of single settings; warnings about settings that have no effect |
//! | `lock_types`, `rules` | The files of lock types and access rules |
//! | `plan` | Consistency checks across settings |
//! | `check`, `preflight` | `--check-config`; checks that the server could start on this host |
//! | `logs`, `log_filter` | The log and its filter |
//! | `event` | The events that the daemon prints |
//! | `notify` | Notifications to the service manager |
//! | `liveness` | The liveness check |
//! | `reload` | Reloading on SIGHUP |
//! | `stop` | Graceful shutdown |
//!
//! # Startup order
//!
//! 1. Run all checks that have no side effects.
//! 2. Set up the log and the signal handlers, so that no message or signal is lost.
//! 3. Bind the addresses.
//! 4. Report readiness, only after all addresses are listening.

use std::env;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rm_node::error::StartError;
use rm_node::internal::task;
use rm_node::internal::{NodeBuilderExt as _, NodeExt as _, TypeList};
use rm_node::node::{Node, NodeBuilder};
use rustix::process::Signal;

use self::event::ServeEvent;
use self::plan::{Coordinator, ServePlan};
use self::settings::{DaemonSettings, SettingsError};
#[cfg(target_os = "linux")]
use crate::args::ServingArgs;
use crate::args::{self, Rmd, agent};
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::io::signals::Signals;

#[cfg(feature = "etcd")]
mod change_lease;
mod check;
#[cfg(feature = "etcd")]
mod confirm;
#[cfg(target_os = "linux")]
mod dlm;
pub(super) mod event;
#[cfg(feature = "http")]
mod http;
mod liveness;
mod lock_types;
mod log_filter;
mod logs;
mod notify;
mod plan;
mod preflight;
mod reload;
mod rules;
mod settings;
mod stop;
mod values;
mod warnings;

/// Maximum duration of a shutdown, not counting the wait for holders.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(5);

/// Loads the settings and the output mode of this process. If this prints the help, the version or
/// an error message instead, returns `Err` with the exit code.
pub(crate) fn settings() -> Result<(Invocation, Output), Exit> {
    let argv: Vec<_> = env::args_os().collect();
    match DaemonSettings::load(&argv) {
        Ok(settings) => {
            let output = Output::new(settings.args.json);
            Ok((Invocation { argv, settings }, output))
        }
        Err(SettingsError::Usage(error)) => Err(args::refuse(&error)),
        Err(SettingsError::Config(failure)) => {
            let output = Output::new(argv.iter().any(|arg| arg == "--json"));
            output.fail("rmd", &failure);
            Err(failure.exit)
        }
    }
}

/// The settings, and the arguments that are needed to reload them.
#[derive(Debug)]
pub(crate) struct Invocation {
    argv: Vec<OsString>,
    settings: DaemonSettings,
}

#[expect(
    clippy::too_many_lines,
    reason = "lists the startup and shutdown steps in order"
)]
pub(crate) async fn run(
    told: Invocation,
    built_in: TypeList,
    output: Output,
) -> Result<Exit, Failure> {
    let Invocation { argv, mut settings } = told;
    let declared = lock_types::load(&settings, &built_in)?;
    let types = lock_types::register(&declared, built_in.clone());
    if settings.args.check_config {
        return check::run(&settings, &types, output);
    }
    #[cfg(feature = "etcd")]
    if settings.args.cluster.confirm_stopped {
        return confirm::run(&settings, output).await;
    }
    #[cfg(feature = "etcd")]
    if settings.args.cluster.change_lease {
        return change_lease::run(&settings, output).await;
    }
    // Listen for SIGHUP before reading the rules, so that a later reload request is not missed.
    let deaf = |error| Failure::system("cannot listen for signals", &error);
    let mut hangups = Signals::listen_even_if_ignored(&[Signal::HUP]).map_err(deaf)?;
    let plan = checked_plan(&settings, &types)?;
    let logs = Arc::new(logs::Logs::start(
        &settings.args.log,
        settings.args.log_format,
    )?);
    plan.remark();
    // Install the signal handlers now, so that a signal that arrives during startup is not lost.
    let mut signals = Signals::listen(&[Signal::INT, Signal::TERM]).map_err(deaf)?;
    #[cfg(feature = "http")]
    let page = http::HttpListeners::bind(&settings.args).await?;
    if settings.args.agent {
        agent::make_dir(&settings.args.listen)?;
    }
    #[cfg(feature = "http")]
    let lock_api = http::locks::LockListener::bind(&settings.args).await?;
    if settings.args.busy_poll || settings.args.no_busy_poll {
        rm_node::set_busy_poll(!settings.args.no_busy_poll);
    }
    let node = builder(&settings.args, &plan, types.clone())
        .start()
        .await?;
    #[cfg(feature = "http")]
    let page = page.map(|page| page.serve(&node, &logs, plan.certificates()));
    #[cfg(target_os = "linux")]
    let programs = serve_programs(&node, &settings.args.serving, output).await?;
    let status = announce(&node, &settings.args, &plan, output)?;
    #[cfg(feature = "http")]
    for event in page.iter().flat_map(http::HttpServer::events) {
        output.print(&event, || event.describe())?;
    }
    #[cfg(feature = "http")]
    let lock_api = match lock_api {
        Some(listener) => Some(listener.serve(&node, settings.args.lease, output).await?),
        None => None,
    };
    notify::ready(&status);
    if let Some(every) = notify::watchdog_interval() {
        task::spawn(feed_watchdog(liveness::LivenessCheck::of(&node), every));
    }
    let drain_timeout = settings.args.drain_timeout;
    let reload = reload::Reload {
        argv,
        logs,
        #[cfg(feature = "tls")]
        transport: plan.transport.clone(),
        node: &node,
        types,
        built_in,
        declared,
        status,
    };
    let (mut within, signal) = tokio::select! {
        signal = signals.next() => (drain_timeout, Some(signal)),
        within = node.drain_ordered() => (within, None),
        never = reload.reload_on_signals(&mut hangups, &mut settings) => match never {},
    };
    node.announce_end(within);
    notify::stopping(within + SHUTDOWN_MARGIN);
    #[cfg(feature = "http")]
    if let Some(page) = &page {
        page.note_stopping();
    }
    #[cfg(feature = "http")]
    if let Some(lock_api) = &lock_api {
        lock_api.note_stopping();
    }
    #[cfg(target_os = "linux")]
    if let Some(programs) = &programs {
        notify::stopping(within + dlm::DlmServer::END_MAX + SHUTDOWN_MARGIN);
        programs.shut_down_gracefully();
    }
    // A service manager sends SIGTERM for both a stop and a restart.
    if signal == Some(Signal::TERM) && stop::may_have_successor(&node, &settings.args) {
        let started = Instant::now();
        stop::recall_idle_loans(&node, within, &mut signals).await;
        #[cfg(feature = "http")]
        let proxy = lock_api
            .as_ref()
            .and_then(http::locks::LockServer::suspend_if_used);
        #[cfg(not(feature = "http"))]
        let proxy = None;
        if let Some(stopped) = stop::leave_to_successor(&node, proxy).await {
            output.print(&stopped, || stopped.describe())?;
            return Ok(Exit::OK);
        }
        within = within.saturating_sub(started.elapsed());
    }
    let is_member = !matches!(plan.coordinator, Coordinator::Standalone);
    let blocking = if is_member {
        stop::hand_over(&node, within, &mut signals).await;
        Vec::new()
    } else {
        stop::drain(&node, within, &mut signals).await
    };
    // Printing fails if standard output is closed, but the `libdlm` programs must be terminated
    // even then.
    let mut lines = blocking.iter();
    let printed = lines.try_for_each(|still| output.print(still, || still.describe()));
    #[cfg(target_os = "linux")]
    if let Some(programs) = programs {
        programs.end().await;
        // If any locks are still held, this drop exits the process without releasing them.
        drop(programs);
    }
    printed?;
    end(&node, output).await
}

/// Starts the server for `libdlm` programs, if `--dlm` is set.
#[cfg(target_os = "linux")]
async fn serve_programs(
    node: &Node,
    args: &ServingArgs,
    output: Output,
) -> Result<Option<dlm::DlmServer>, Failure> {
    if !args.dlm {
        return Ok(None);
    }
    if args.dlm_socket == args::default_dlm_socket() {
        agent::make_own_dir()?;
    }
    let server = dlm::DlmServer::start(node.domain(), args, output).await;
    server.map(Some).map_err(|error| {
        let what = format!("cannot listen at {}", args.dlm_socket.display());
        Failure::system(&what, &error)
            .hint("choose another path with --dlm-socket or RM_DLM_SOCKET")
    })
}

/// Returns the startup plan for the settings, after checking that the node builder also accepts
/// them.
fn checked_plan(settings: &DaemonSettings, types: &TypeList) -> Result<ServePlan, Failure> {
    let plan = ServePlan::of(settings, types)?;
    let Err(error) = builder(&settings.args, &plan, types.clone()).check() else {
        return Ok(plan);
    };
    let key = match error {
        StartError::BadName(_) => "name",
        StartError::BadLease { .. } => "lease",
        StartError::TooManyListeners { .. } => "listen",
        _ => return Err(error.into()),
    };
    settings.locate(key, Err(error.into()))
}

/// Returns a node builder configured from the settings.
fn builder(args: &Rmd, plan: &ServePlan, types: TypeList) -> NodeBuilder {
    let mut builder = Node::builder()
        .types(types)
        .rules(plan.rules.clone())
        .transport(plan.transport.clone())
        .socket_mode(args.socket_mode)
        .wait_if_empty(args.wait_if_empty)
        .min_epoch(args.min_epoch.unwrap_or(0))
        .resources_max(args.capacity.resources_max)
        .session_resources_max(args.capacity.session_resources_max)
        .wants_max(args.capacity.wants_max)
        .value_bytes_max(args.capacity.value_bytes_max)
        .lease(args.lease);
    for address in &args.listen {
        builder = builder.listen(address);
    }
    if let Some(data_dir) = &plan.data_dir {
        builder = builder.data_dir(data_dir);
    }
    for address in &args.creditor {
        builder = builder.creditor(address);
    }
    #[cfg(target_os = "linux")]
    if args.serving.dlm {
        // Requests with `LKF_HEADQUE` or `LKF_NOORDER` must be able to overtake waiting requests of
        // any age.
        builder = builder.priority_max(Duration::MAX);
    }
    if let Some(name) = &args.name {
        builder = builder.name(name);
    }
    #[cfg(feature = "objects")]
    if args.objects {
        let servers = args.object_servers.iter();
        builder = servers.fold(builder.objects(), |builder, (name, address)| {
            builder.object_server(name, address)
        });
    }
    #[cfg(feature = "etcd")]
    if let Some(address) = args.advertised() {
        builder = builder.advertise(address);
    }
    match &plan.coordinator {
        Coordinator::Standalone => builder,
        #[cfg(feature = "etcd")]
        Coordinator::Etcd(config) => {
            let member = builder.etcd((**config).clone());
            member.weight(args.cluster.weight).only_lends()
        }
    }
}

/// Prints the startup event, and returns a short status line for the service manager.
fn announce(node: &Node, args: &Rmd, plan: &ServePlan, output: Output) -> Result<String, Failure> {
    let status = node.status();
    let addresses = node.addresses().iter().map(ToString::to_string);
    let address = addresses.collect::<Vec<_>>().join(",");
    let in_short = format!("listening on {address}");
    let listening = match (&plan.coordinator, &plan.data_dir) {
        #[cfg(feature = "etcd")]
        (Coordinator::Etcd(_), _) => ServeEvent::Joining {
            address,
            name: args.server_name(),
            coordinator: args.cluster.coordinator.clone(),
            cluster: args.cluster.cluster.clone(),
        },
        (Coordinator::Standalone, Some(data_dir)) => ServeEvent::Listening {
            address,
            name: status.name,
            epoch: status.epoch,
            data_dir: data_dir.display().to_string(),
        },
        (Coordinator::Standalone, None) => ServeEvent::Relaying {
            address,
            name: status.name,
            creditor: args.creditor.join(","),
        },
    };
    output.print(&listening, || listening.describe())?;
    Ok(in_short)
}

/// Sends watchdog notifications to the service manager while the liveness check succeeds.
async fn feed_watchdog(liveness: liveness::LivenessCheck, every: Duration) {
    let mut turns = tokio::time::interval(every);
    loop {
        turns.tick().await;
        if liveness.beats().await {
            notify::alive();
        }
    }
}

/// Stops the node and prints the result.
async fn end(node: &Node, output: Output) -> Result<Exit, Failure> {
    let report = node.stop().await;
    let stopped = ServeEvent::Stopped {
        clean: report.is_clean,
        loans: report.loans,
    };
    output.print(&stopped, || stopped.describe())?;
    Ok(Exit::OK)
}
