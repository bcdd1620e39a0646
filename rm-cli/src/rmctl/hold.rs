//! `rmctl hold`: acquires locks and holds them until standard input closes or a signal arrives.
//!
//! This command is for programs that cannot run their work as a child process. Such a program
//! starts `rmctl hold`, waits for the line that reports the locks as held, and closes the command's
//! standard input when it is done. If the program dies, the pipe closes as well.

use std::time::Duration;

use rm_core::id::ResourceKey;
use schemars::JsonSchema;
use serde::Serialize;

use super::lock::acquire::{self, LockRequest, Taken};
use super::lock::selection::Selection;
use crate::args::HoldArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text, hex, join, readable};
use crate::io::signals::{ENDING, Signals};
use crate::io::stdin;
use crate::remote::connect::{Reclaim, SessionOptions, disconnect};
use crate::remote::wait_limit::CommandWait;

/// How long to wait for the servers to acknowledge the release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// An event printed by `hold`.
#[derive(JsonSchema, Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
#[schemars(rename = "Event")]
pub(crate) enum HoldEvent {
    /// All locks have been acquired.
    Held {
        /// The mode, such as `read` or `write`. For cached credit, this is the amount. Empty if
        /// unknown.
        mode: &'static str,
        /// The locks, sorted by name.
        locks: Vec<HeldLock>,
    },
    /// The locks were lost. The command exits with status 113.
    Lost {
        /// A human-readable reason for the loss.
        reason: String,
    },
    /// The locks were released. The command exits with status 0.
    Released,
}

/// A held lock.
#[derive(JsonSchema, Serialize)]
pub(crate) struct HeldLock {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// The fencing token. For a holder, this is its own token. For a lock, it is the highest token
    /// that the server has seen.
    fence: u64,
    /// The fencing token as a string, because JavaScript and `jq` lose precision above 2^53.
    fence_text: String,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &HoldArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let mut signals = Signals::listen(&ENDING)?;
    let names = acquire::in_order(&args.names, |name| name.as_bytes())?;
    let limit = CommandWait::of(&args.wanted);
    let selection = tokio::select! {
        selection = Selection::of(endpoints, &args.wanted, limit) => selection?,
        signal = signals.next() => return Ok(Exit::signaled(signal.as_raw())),
    };
    let names = selection.keys(names)?;
    let session = SessionOptions {
        name: None,
        declared: selection.declared(),
        prefetch: selection.prefetch(&names),
        lease: args.wanted.session.lease,
        reclaim: match args.wanted.session.no_reclaim_on_exit {
            true => Reclaim::AfterLease,
            false => Reclaim::OnExit,
        },
        has_thread: true,
    };
    let client = tokio::select! {
        client = session.connect(endpoints, limit, output) => client?,
        signal = signals.next() => return Ok(Exit::signaled(signal.as_raw())),
    };
    let request = LockRequest {
        client: &client,
        endpoints,
        selection,
        args: &args.wanted,
        limit,
        output,
    };
    let done = hold(request, &names, &mut signals).await;
    disconnect(&client, Exit::is_aborted(&done)).await;
    done
}

async fn hold(
    request: LockRequest<'_>,
    names: &[ResourceKey],
    signals: &mut Signals,
) -> Result<Exit, Failure> {
    let (client, output) = (request.client, request.output);
    let mut closed = stdin::closed();
    let taken: Taken = tokio::select! {
        taken = request.take(names) => taken?,
        signal = signals.next() => return Ok(Exit::signaled(signal.as_raw())),
        _ = &mut closed => {
            let error = "standard input closed before the locks were acquired";
            return Err(Failure::new(Exit(request.args.conflict_exit_code), error)
                .hint("keep standard input open for as long as you need the locks"));
        }
    };
    print_event(&held(&taken), output)?;
    let loss = tokio::select! {
        reason = taken.lost() => Some(reason),
        _ = &mut closed => None,
        _ = signals.next() => None,
    };
    // If this process was suspended, it may learn of a lost lock and of a request to release the
    // locks at the same time. The loss takes precedence.
    if let Some(reason) = loss.or_else(|| taken.why_lost()) {
        print_event(&HoldEvent::Lost { reason }, output)?;
        return Ok(Exit::LOST);
    }
    drop(taken);

    // `close` does not report whether the server has received the credit.
    if !client.return_idle_credit(RELEASE_TIMEOUT).await {
        let text = "the server has not confirmed the release, so the locks may stay blocked until \
                    the lease expires";
        output.notice(text);
    }

    // Disconnect first, so that the locks are already free when the caller reads the event.
    client.close().await;
    print_event(&HoldEvent::Released, output)?;
    Ok(Exit::OK)
}

fn held(taken: &Taken) -> HoldEvent {
    let locks = taken.fences().into_iter().map(|(name, fence)| HeldLock {
        name: readable(name),
        name_hex: hex(name),
        fence,
        fence_text: fence.to_string(),
    });
    HoldEvent::Held {
        mode: taken.mode(),
        locks: locks.collect(),
    }
}

fn print_event(event: &HoldEvent, output: Output) -> Result<(), Failure> {
    output.print(event, || match event {
        HoldEvent::Held { mode, locks } => {
            let mode = escape_text(mode);
            let line =
                |lock: &HeldLock| format!("held {} ({mode}), fence {}", lock.name, lock.fence);
            join(locks.iter().map(line), "\n")
        }
        HoldEvent::Lost { reason } => format!("lost: {reason}"),
        HoldEvent::Released => "released".into(),
    })
}
