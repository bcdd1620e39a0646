//! `rmctl counter`: a number that all nodes count on.
//!
//! JSON shape, stable: one [`CounterLine`].

use std::process;
use std::time::Duration;

use rm_dlm::{Counter, CounterError};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::timeout;

use super::args::CounterArgs;
use super::connect::connect_as;
use super::exit::{Exit, Failure};
use super::output::{Output, hex, readable, span};
use crate::process_identity::host_name;

/// A counter.
#[derive(JsonSchema, Serialize)]
pub(super) struct CounterLine {
    /// The name, readable: bytes that are no text as `\xNN`.
    name: String,
    /// The name exactly: its bytes in hexadecimal.
    name_hex: String,
    /// Its number, as text: it may have 128 bits.
    number: String,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &CounterArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let name = args.name.as_bytes();
    let client = connect_as(
        endpoints,
        format!("rmctl@{}/{}", host_name(), process::id()),
    )
    .await?;
    let counter = client.counter(name).width(args.bits);
    let counted = timeout(args.wait.unwrap_or(Duration::MAX), count(&counter, args)).await;
    // The number goes home with the goodbye.
    client.close().await;
    let number = match counted {
        Ok(counted) => counted.map_err(|error| failure(name, &error))?,
        Err(_) => {
            let waited = span(args.wait.unwrap_or_default());
            let error = format_args!("counter '{}': not had within {waited}", readable(name));
            return Err(Failure::new(Exit::NOT_DONE, error)
                .hint("'rmctl why' with its name tells who is in the way"));
        }
    };
    let line = CounterLine {
        name: readable(name),
        name_hex: hex(name),
        number: number.to_string(),
    };
    output.print(&line, || line.number.clone())?;
    Ok(Exit::OK)
}

/// The number, once it is as the flags ask.
async fn count(counter: &Counter, args: &CounterArgs) -> Result<u128, CounterError> {
    if let Some(by) = args.add {
        return counter.add(by).await;
    }
    if let Some(number) = args.set {
        counter.set(number).await?;
        return Ok(number);
    }
    match args.at_least {
        Some(number) => counter.at_least(number).await,
        None => counter.current().await,
    }
}

fn failure(name: &[u8], error: &CounterError) -> Failure {
    let name = format!("counter '{}'", readable(name));
    match error {
        CounterError::Acquire(error) => Failure::not_had(&name, error, Exit::NOT_DONE),
        CounterError::Doubtful { last } => {
            let known = match last {
                Some(last) => format!("{last} is the last number that is known of it"),
                None => "nobody knows its number".into(),
            };
            let error = format_args!("{name} is in doubt: {known}");
            Failure::new(Exit::NOT_DONE, error)
                .hint("give it a number that is surely not too low by --at-least")
        }
        CounterError::OtherWidth { is, .. } => {
            Failure::new(Exit::USAGE, format_args!("{name} has {is}"))
                .hint(format!("say --bits {}", is.bits()))
        }
        _ => Failure::new(Exit::USAGE, format_args!("{name}: {error}")),
    }
}
