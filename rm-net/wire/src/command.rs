//! Encoding and decoding of operator commands and their outcomes.
//!
//! A command from a newer version is not a decoding error. The server answers it with
//! [`Outcome::Unknown`], which is encoded as a `Commanded` message without an outcome.

use core::time::Duration;

use rm_core::command::{
    Action, Command, Force, LoanEnd, Outcome, REASON_BYTES_MAX, RELEASED_MAX, Released,
};
use rm_core::id::TypeId;

use super::{WireError, generated as pb, limits, members, message_in, message_out, try_map};

pub(super) fn command_out(id: u64, command: &Command) -> pb::Command {
    use pb::command::Action as Out;
    let action = match &command.action {
        Action::Drain { node, within } => Some(Out::Drain(pb::DrainAction {
            node: message_out::text(node),
            within_nanos: message_out::duration(*within),
        })),
        Action::Release {
            type_id,
            key,
            force,
        } => Some(Out::Release(pb::ReleaseAction {
            type_id: type_id.0,
            key: message_out::bytes(key.as_bytes()),
            now: *force == Force::Now,
        })),
        Action::Unknown => None,
    };
    pb::Command {
        id,
        action,
        reason: message_out::cut(&command.reason, REASON_BYTES_MAX),
        by: message_out::text(&command.by),
    }
}

pub(super) fn command_in(command: pb::Command) -> Result<Command, WireError> {
    use pb::command::Action as In;
    limits::length("Command.reason", command.reason.len(), 0, REASON_BYTES_MAX)?;
    let action = match command.action {
        Some(In::Drain(drain)) => Action::Drain {
            node: message_in::text("DrainAction.node", drain.node)?,
            within: message_in::duration("DrainAction.within", drain.within_nanos)?,
        },
        Some(In::Release(release)) => Action::Release {
            type_id: TypeId(release.type_id),
            key: message_in::key("ReleaseAction.key", &release.key)?,
            force: match release.now {
                true => Force::Now,
                false => Force::Polite,
            },
        },
        None => Action::Unknown,
    };
    Ok(Command {
        action,
        reason: command.reason,
        by: message_in::text("Command.by", command.by)?,
    })
}

pub(super) fn outcome_out(id: u64, outcome: &Outcome) -> Result<pb::Commanded, WireError> {
    use pb::commanded::Outcome as Out;
    let outcome = match outcome {
        Outcome::Unknown => None,
        Outcome::NotAllowed { text } => Some(Out::NotAllowed(pb::NotAllowedOutcome {
            text: message_out::text(text),
        })),
        Outcome::Refused { text } => Some(Out::Refused(pb::RefusedOutcome {
            text: message_out::text(text),
        })),
        Outcome::Elsewhere { node, address } => {
            members::address("ElsewhereOutcome.address", address)?;
            Some(Out::Elsewhere(pb::ElsewhereOutcome {
                node: message_out::text(node),
                address: address.clone(),
            }))
        }
        Outcome::Draining => Some(Out::Draining(pb::DrainingOutcome {})),
        Outcome::Released {
            loans,
            omitted,
            own_holds,
        } => {
            limits::count("ReleasedOutcome.loans", loans.len(), RELEASED_MAX)?;
            Some(Out::Released(pb::ReleasedOutcome {
                loans: loans.iter().map(released_out).collect(),
                omitted: *omitted,
                own_holds: *own_holds,
            }))
        }
    };
    Ok(pb::Commanded { id, outcome })
}

pub(super) fn outcome_in(outcome: Option<pb::commanded::Outcome>) -> Result<Outcome, WireError> {
    use pb::commanded::Outcome as In;
    Ok(match outcome {
        None => Outcome::Unknown,
        Some(In::NotAllowed(it)) => Outcome::NotAllowed {
            text: message_in::text("NotAllowedOutcome.text", it.text)?,
        },
        Some(In::Refused(refused)) => Outcome::Refused {
            text: message_in::text("RefusedOutcome.text", refused.text)?,
        },
        Some(In::Elsewhere(elsewhere)) => {
            members::address("ElsewhereOutcome.address", &elsewhere.address)?;
            Outcome::Elsewhere {
                node: message_in::text("ElsewhereOutcome.node", elsewhere.node)?,
                address: elsewhere.address,
            }
        }
        Some(In::Draining(_)) => Outcome::Draining,
        Some(In::Released(released)) => Outcome::Released {
            loans: try_map(released.loans, released_in)?,
            omitted: released.omitted,
            own_holds: released.own_holds,
        },
    })
}

fn released_out(released: &Released) -> pb::ReleasedLoan {
    let (end, believed) = match released.end {
        LoanEnd::Returned => (pb::LoanEnd::Returned, Duration::ZERO),
        LoanEnd::Silent { ends_in } => (pb::LoanEnd::Silent, ends_in),
        LoanEnd::Closed { believed_for } => (pb::LoanEnd::Closed, believed_for),
    };
    pb::ReleasedLoan {
        node: message_out::text(&released.node),
        end: end.into(),
        believed_nanos: message_out::duration(believed),
    }
}

fn released_in(loan: pb::ReleasedLoan) -> Result<Released, WireError> {
    let believed_for = message_in::duration("ReleasedLoan.believed", loan.believed_nanos)?;
    let end = match pb::LoanEnd::try_from(loan.end) {
        Ok(pb::LoanEnd::Returned) => LoanEnd::Returned,
        Ok(pb::LoanEnd::Silent) => LoanEnd::Silent {
            ends_in: believed_for,
        },
        Ok(pb::LoanEnd::Closed) => LoanEnd::Closed { believed_for },
        Ok(pb::LoanEnd::Unspecified) | Err(_) => {
            return Err(message_in::unknown("ReleasedLoan.end", loan.end));
        }
    };
    Ok(Released {
        node: message_in::text("ReleasedLoan.node", loan.node)?,
        end,
    })
}
