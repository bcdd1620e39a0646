//! Message formatting for the traces of the explorer and the simulator.

use core::fmt::{Debug, Write as _};

use crate::credit::Classes;
use crate::id::Order;
use crate::message::{Message, Steps};
use crate::value::Value;

/// Formats a message. `name` maps a request's ordering key to the request's name.
pub fn of_message<C: Debug, L: Debug>(
    message: &Message<C, L>,
    name: &dyn Fn(&Order) -> String,
) -> String {
    match message {
        Message::AskLimit { .. } => "AskLimit".into(),
        Message::Busy { order, .. } => format!("Busy for {}", name(order)),
        Message::Claim(claim) => format!("Claim {:?} in {}", claim.amount, claim.epoch),
        Message::Claimed(claimed) => format!("Claimed in {}", claimed.epoch),
        Message::Deny {
            order,
            version,
            why,
            ..
        } => format!("Deny {} v{}: {why:?}", name(order), version.0),
        Message::Grant(grant) => format!(
            "Grant {:?}{} for {} v{}{}{}",
            grant.delta,
            describe_class(grant.classes),
            name(&grant.order),
            grant.version.0,
            of_steps(&grant.steps, name),
            of_value(grant.value.as_deref())
        ),
        Message::Limit { limit, .. } => format!("Limit {limit:#x}"),
        Message::Recall { steps, .. } => format!("Recall{}", of_steps(steps, name)),
        Message::Return {
            delta,
            value,
            classes,
            ..
        } => {
            let (classes, value) = (describe_class(*classes), of_value(value.as_deref()));
            format!("Return {delta:?}{classes}{value}")
        }
        Message::Revoke { .. } => "Revoke".into(),
        Message::Unclaimed { epoch, why, .. } => format!("Unclaimed in {epoch}: {why:?}"),
        Message::Fragment(_) => "Fragment".into(),
        Message::Unwant { order } => format!("Unwant {}", name(order)),
        Message::Want(want) => format!(
            "Want level {:?} for {} v{}{}{}",
            want.level,
            name(&want.order),
            want.version.0,
            if want.try_only { ", try" } else { "" },
            if want.is_increment { ", increment" } else { "" }
        ),
    }
}

fn of_steps<C: Debug>(steps: &Steps<C>, name: &dyn Fn(&Order) -> String) -> String {
    if steps.is_empty() {
        return ", no steps".into();
    }
    steps.iter().fold(String::new(), |mut text, step| {
        let _ = write!(text, ", keep {:?} for {}", step.keep, name(&step.order));
        text.push_str(if step.try_only { ", try" } else { "" });
        text.push_str(if step.whole { ", whole" } else { "" });
        text
    })
}

fn describe_class(classes: Classes) -> String {
    match classes.is_empty() {
        true => String::new(),
        false => format!(" in class {classes:?}"),
    }
}

/// Formats the value that a message carries, if any.
fn of_value(value: Option<&Value>) -> String {
    value.map_or_else(String::new, |value| {
        let doubtful = if value.may_be_stale() {
            ", doubtful"
        } else {
            ""
        };
        format!(", value {:?}{doubtful}", value.bytes)
    })
}
