//! `rmctl hold`: takes locks and holds them, until standard input ends or a signal comes.
//!
//! It is for programs that cannot start the work as a child: they start `rmctl hold`, read the line that says that
//! the locks are held, and close its standard input when they are done. If they die, it is closed too.

use rm_node::Client;
use schemars::JsonSchema;
use serde::Serialize;

use super::lock::acquire::{self, Taken};
use super::lock::until_ending;
use crate::args::HoldArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, hex, readable};
use crate::io::signals::{ENDING, Signals};
use crate::io::stdin;
use crate::remote::connect::connect_for;

/// An event of `hold`.
#[derive(JsonSchema, Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
#[schemars(rename = "Event")]
pub(crate) enum HoldEvent {
    /// All are held.
    Held {
        /// The mode, such as `read` or `write`; of cached credit, how much it is; empty where it is not known.
        mode: &'static str,
        /// Each lock, sorted by name.
        locks: Vec<HeldLock>,
    },
    /// They are held no more. It ends with 113.
    Lost {
        /// Why.
        reason: String,
    },
    /// They were given back. It ends with 0.
    Released,
}

/// A lock that is held.
#[derive(JsonSchema, Serialize)]
pub(crate) struct HeldLock {
    /// The name, readable: bytes that are no text as `\xNN`.
    name: String,
    /// The name exactly: its bytes in hexadecimal.
    name_hex: String,
    /// The fencing token of a holder; of a lock, the highest that the server has seen.
    fence: u64,
    /// The same as text: numbers above 2^53 lose their last digits in JavaScript and in `jq`.
    fence_text: String,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &HoldArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let signals = Signals::listen(&ENDING);
    let mut signals =
        signals.map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let names = acquire::in_order(&args.names)?;
    let client = tokio::select! {
        client = connect_for(endpoints, &args.wanted, output) => client?,
        signal = until_ending(&mut signals) => return Ok(Exit::signalled(signal.as_raw())),
    };
    let done = hold(&client, endpoints, &names, args, &mut signals, output).await;
    client.close().await;
    done
}

async fn hold(
    client: &Client,
    endpoints: &[String],
    names: &[rm_core::id::ResourceKey],
    args: &HoldArgs,
    signals: &mut Signals,
    output: Output,
) -> Result<Exit, Failure> {
    let mut closed = stdin::closed();
    let taken: Taken = tokio::select! {
        taken = acquire::take(client, endpoints, names, &args.wanted, output) => taken?,
        signal = until_ending(signals) => return Ok(Exit::signalled(signal.as_raw())),
        _ = &mut closed => {
            let error = "standard input ended before the locks were had";
            return Err(Failure::new(Exit(args.wanted.conflict_exit_code), error)
                .hint("keep it open for as long as the locks are to be held"));
        }
    };
    say(&held(&taken), output)?;
    let loss = tokio::select! {
        reason = taken.lost() => Some(reason),
        _ = &mut closed => None,
        _ = until_ending(signals) => None,
    };
    // A process that was suspended can see a loss and a request to release at the same time.
    if let Some(reason) = loss.or_else(|| taken.why_lost()) {
        say(&HoldEvent::Lost { reason }, output)?;
        return Ok(Exit::LOST);
    }
    drop(taken);
    // So that whoever reads the line finds the locks free.
    client.close().await;
    say(&HoldEvent::Released, output)?;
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

fn say(event: &HoldEvent, output: Output) -> Result<(), Failure> {
    output.print(event, || match event {
        HoldEvent::Held { mode, locks } => {
            let lines = locks.iter();
            let lines =
                lines.map(|lock| format!("held {} ({mode}), fence {}", lock.name, lock.fence));
            lines.collect::<Vec<_>>().join("\n")
        }
        HoldEvent::Lost { reason } => format!("lost: {reason}"),
        HoldEvent::Released => "released".into(),
    })
}
