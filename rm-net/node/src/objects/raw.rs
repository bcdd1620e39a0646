//! Low-level access to the object protocol, for tests and the fuzzer. Not part of the public API.

use bytes::BytesMut;

use super::wire::frame::weight::{self, RequestWeight};
use super::wire::frame::{self, ObjectFrame};
use super::wire::{self, Said};

/// The message types generated from `proto/objects.proto`.
pub mod pb {
    pub use crate::objects::wire::generated::*;
}

/// Appends one frame to `out`.
pub fn encode(said: Said, out: &mut BytesMut) {
    frame::append(said, out);
}

/// Removes the next complete message from `input`. Skips pings and oversized requests.
///
/// # Errors
/// Fails if the input is malformed in a way that would close a real connection.
pub fn decode(input: &mut BytesMut) -> Result<Option<Said>, String> {
    while let Some(frame) = frame::next(input).map_err(|error| error.to_string())? {
        if let ObjectFrame::Said(said) = frame {
            return Ok(Some(said));
        }
    }
    Ok(None)
}

/// Computes a message's flow-control weight and validates the message as a server would. Returns
/// the canonical form of the message if it is valid.
#[must_use]
pub fn validate(said: Said) -> Option<Said> {
    match said {
        Said::Message(message) => {
            assert!(weight::of_message(&message) <= weight::CAPACITY);
            let from = wire::server_id_in(&message.from).ok()?;
            let (to, message) = wire::message_in(message).ok()??;
            Some(wire::message_out((from, to), &message))
        }
        Said::Request(mut request) => {
            let query = request.question.as_mut()?;
            assert!(RequestWeight::of(query).request <= weight::CAPACITY);
            if let pb::request::Question::Run(run) = query {
                for part in run.parts.iter_mut().filter_map(|part| part.part.as_mut()) {
                    *part = wire::part_out(&wire::part_in(std::mem::take(part)).ok()?);
                }
            }
            Some(Said::Request(request))
        }
        Said::Introduction(_) | Said::Response(_) => Some(said),
    }
}
