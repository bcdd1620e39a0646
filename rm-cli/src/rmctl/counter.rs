//! `rmctl counter`: reads or updates a counter shared by all nodes.
//!
//! The JSON output is one [`CounterLine`]. Its format is stable.

use std::time::Duration;

use rm_dlm::{Counter, CounterError};
use rm_rwlock::AcquireError;
use schemars::JsonSchema;
use serde::Serialize;

use crate::args::CounterArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, duration, hex, readable};
use crate::io::signals::{ENDING, Signals};
use crate::remote::connect::{SessionOptions, disconnect};
use crate::remote::wait_limit::CommandWait;

/// How long to wait for the server to acknowledge the new value.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// The value of a counter.
#[derive(JsonSchema, Serialize)]
pub(crate) struct CounterLine {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// The counter's value. It is a string because it can have up to 128 bits.
    number: String,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &CounterArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let name = args.name.as_bytes();
    let limit = CommandWait::start(args.wait);
    let client = SessionOptions::named()
        .connect(endpoints, limit, output)
        .await?;
    // From here on, this process may have the counter's credit, so a signal must not terminate it
    // abruptly.
    let mut signals = Signals::listen(&ENDING)?;
    let mut counter = client.counter(name).width(args.bits);
    if let Some(wait) = limit.for_request() {
        counter = counter.timeout(wait);
    }
    let counted = tokio::select! {
        biased;
        counted = count(&counter, args) => counted.map_err(|error| failure(args, &error)),
        signal = signals.next() => {
            let error = format!("counter '{}': interrupted; nothing was changed", readable(name));
            Err(Failure::new(Exit::signaled(signal.as_raw()), error))
        }
    };
    // If the flush fails, the disconnect tries again to return the value.
    if args.is_change() && counter.timeout(FLUSH_MAX).flush().await.is_err() && counted.is_ok() {
        let text = "the server has not confirmed the new value, so the counter may be in doubt";
        output.notice(text);
    }
    disconnect(&client, counted.is_err()).await;
    let number = counted?;
    let line = CounterLine {
        name: readable(name),
        name_hex: hex(name),
        number: number.to_string(),
    };
    output.print(&line, || line.number.clone())?;
    Ok(Exit::OK)
}

/// Applies the change selected by the options and returns the resulting value.
async fn count(counter: &Counter, args: &CounterArgs) -> Result<u128, CounterError> {
    match (args.add, args.sub, args.set, args.at_least) {
        (Some(by), ..) => counter.add(by).await,
        (_, Some(by), ..) => counter.sub(by).await,
        (.., Some(number), _) => counter.set(number).await.map(|()| number),
        (.., Some(number)) => counter.at_least(number).await,
        _ if args.delete => counter.delete().await.map(|()| 0),
        _ => counter.current().await,
    }
}

fn failure(args: &CounterArgs, error: &CounterError) -> Failure {
    let name = format!("counter '{}'", readable(args.name.as_bytes()));
    match error {
        CounterError::Acquire(AcquireError::Busy { .. } | AcquireError::Timeout { .. }) => {
            let waited = duration(args.wait.unwrap_or_default());
            let error = format!("{name}: not available within {waited}; nothing was changed");
            Failure::new(Exit::NOT_DONE, error)
                .hint("run 'rmctl why' with its name to see what blocks it")
        }
        CounterError::Acquire(error) => Failure::not_had(&name, error, Exit::NOT_DONE),
        CounterError::Doubtful { last } => {
            let known = last.map_or_else(
                || "after a crash, upgrade or restore, the server cannot tell whether it was ever used".into(),
                |last| format!("it was at {last}, but later changes may have been lost in a crash"),
            );
            Failure::new(Exit::NOT_DONE, format_args!("{name} is in doubt: {known}")).hint(
                "pass --at-least with the highest number that may have been used (0 for a \
                 new counter); for a counter that survives crashes, use 'rmctl txn put --add \
                 NODE:KEY=N'",
            )
        }
        CounterError::OtherWidth { is, .. } => Failure::usage(format_args!("{name} has {is}"))
            .hint(format!("pass --bits {}", is.bits())),
        CounterError::Underflow { .. } => {
            Failure::new(Exit::NOT_DONE, format_args!("{name}: {error}"))
        }
        _ => Failure::usage(format_args!("{name}: {error}")),
    }
}
