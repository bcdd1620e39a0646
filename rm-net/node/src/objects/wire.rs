//! The wire format of the object protocol, as defined in `proto/objects.proto`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use rm_txn::{
    Attempt, Key, Message, Operation, Part, Refusal, Say, Seen, ServerId, Step, TransactionId,
    Value,
};
use thiserror::Error;

use self::pb::failure::Code;
use self::pb::response::Answer;

#[rustfmt::skip]
#[allow(
    clippy::all,
    dead_code,
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]
#[path = "generated.rs"]
pub(crate) mod generated;

pub(crate) mod frame;

pub(crate) use self::generated as pb;
pub(crate) use self::generated::said::Body as Said;

/// Maximum size of a frame in bytes. This is large enough for the largest allowed transaction.
pub(crate) const FRAME_BYTES_MAX: usize = 36 << 20;
/// Maximum size of a value in bytes.
pub(crate) const VALUE_BYTES_MAX: usize = 256 << 10;
/// Maximum number of steps in one part of a transaction. A part holds the steps for one object
/// server.
pub(crate) const STEPS_MAX: usize = 1_024;
/// Maximum size in bytes of one object server's part of a transaction.
pub(crate) const PART_BYTES_MAX: usize = 512 << 10;
/// Maximum total size in bytes of the values in one read at one object server.
pub(crate) const READ_BYTES_MAX: usize = 32 << 20;
/// Maximum number of object servers in one transaction.
pub(crate) const SERVERS_MAX: usize = 64;
/// Maximum length of a label in bytes.
pub(crate) const LABEL_BYTES_MAX: usize = 128;

/// The error for bytes that do not form a valid frame.
#[derive(Debug, Error)]
pub(crate) enum BadFrame {
    #[error("a frame has {0} bytes: at most {FRAME_BYTES_MAX} are allowed")]
    TooLong(usize),
    #[error("cannot decode a frame: {0}")]
    Malformed(#[from] prost::DecodeError),
    #[error("{0}")]
    Invalid(&'static str),
}

pub(crate) fn id_out(id: TransactionId) -> pb::Id {
    pb::Id {
        stamp: id.stamp,
        client: id.client,
    }
}

pub(crate) const fn id_in(id: &pb::Id) -> TransactionId {
    TransactionId {
        stamp: id.stamp,
        client: id.client,
    }
}

pub(crate) fn some_id(id: Option<pb::Id>) -> Result<TransactionId, BadFrame> {
    id.map(|id| id_in(&id))
        .ok_or(BadFrame::Invalid("a transaction has no ID"))
}

pub(crate) fn server_id_out(server: ServerId) -> Bytes {
    Bytes::copy_from_slice(&server.0.to_be_bytes())
}

pub(crate) fn server_id_in(bytes: &[u8]) -> Result<ServerId, BadFrame> {
    let bytes = bytes.try_into();
    let bytes =
        bytes.map_err(|_| BadFrame::Invalid("an object server's identity must have 16 bytes"))?;
    Ok(ServerId(u128::from_be_bytes(bytes)))
}

pub(crate) fn attempt_out(attempt: Attempt) -> pb::Attempt {
    pb::Attempt {
        run: attempt.run,
        number: attempt.number,
    }
}

pub(crate) fn attempt_in(attempt: Option<pb::Attempt>) -> Attempt {
    let attempt = attempt.unwrap_or_default();
    Attempt {
        run: attempt.run,
        number: attempt.number,
    }
}

pub(crate) fn key_in(bytes: &[u8]) -> Result<Key, BadFrame> {
    Key::new(bytes).map_err(|_| BadFrame::Invalid("a key has 1 to 255 bytes"))
}

pub(crate) fn key_out(key: &Key) -> Bytes {
    Bytes::copy_from_slice(key.as_bytes())
}

pub(crate) fn part_out(part: &Part) -> pb::Part {
    use pb::step::Operation as Out;
    let step = |step: &Step| pb::Step {
        key: key_out(&step.key),
        operation: Some(match &step.operation {
            Operation::Read => Out::Read(true),
            Operation::Expect(version) => Out::Expect(*version),
            Operation::Put(value) => Out::Put(Bytes::copy_from_slice(value)),
            Operation::Delete => Out::Delete(true),
            Operation::Fence(token) => Out::Fence(*token),
            Operation::Add(amount) => Out::Add(*amount),
        }),
    };
    pb::Part {
        steps: part.steps.iter().map(step).collect(),
        label: part.label.to_string(),
    }
}

pub(crate) fn part_in(part: pb::Part) -> Result<Part, BadFrame> {
    use pb::step::Operation as In;
    if part.steps.len() > STEPS_MAX || part.encoded_len() > PART_BYTES_MAX + 64 * STEPS_MAX {
        return Err(BadFrame::Invalid("a part is too large"));
    }
    let step = |step: pb::Step| {
        Ok(Step {
            key: key_in(&step.key)?,
            operation: match step.operation {
                Some(In::Read(_)) => Operation::Read,
                Some(In::Expect(version)) => Operation::Expect(version),
                Some(In::Put(value)) if value.len() > VALUE_BYTES_MAX => {
                    return Err(BadFrame::Invalid("a value is too large"));
                }
                Some(In::Put(value)) => Operation::Put(value[..].into()),
                Some(In::Delete(_)) => Operation::Delete,
                Some(In::Fence(token)) => Operation::Fence(token),
                Some(In::Add(amount)) => Operation::Add(amount),
                None => {
                    return Err(BadFrame::Invalid("a step has an unknown operation"));
                }
            },
        })
    };
    let steps = part.steps.into_iter().map(step);
    Ok(Part {
        steps: steps.collect::<Result<_, _>>()?,
        label: cut(&part.label, LABEL_BYTES_MAX).into(),
    })
}

/// Truncates `text` to at most `bytes_max` bytes, at a character boundary.
pub(crate) fn cut(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

fn seen_out(seen: &Seen) -> pb::Seen {
    pb::Seen {
        home: server_id_out(seen.home),
        key: key_out(&seen.key),
        version: seen.version,
        value: seen.value.as_deref().map(Bytes::copy_from_slice),
        node: String::new(),
    }
}

pub(crate) fn seen_in(seen: pb::Seen) -> Result<Seen, BadFrame> {
    Ok(Seen {
        home: server_id_in(&seen.home)?,
        key: key_in(&seen.key)?,
        version: seen.version,
        value: seen.value.map(|value| Value::from(&value[..])),
    })
}

/// Encodes values for a client, adding the names of their object servers.
pub(crate) fn values_out(seen: &[Seen], names: &BTreeMap<ServerId, String>) -> pb::Values {
    let named = |seen: &Seen| pb::Seen {
        node: names.get(&seen.home).cloned().unwrap_or_default(),
        ..seen_out(seen)
    };
    pb::Values {
        values: seen.iter().map(named).collect(),
        last_deletion: None,
    }
}

pub(crate) fn failure(code: Code, text: impl Into<String>) -> pb::Failure {
    pb::Failure {
        code: code.into(),
        text: text.into(),
        ..pb::Failure::default()
    }
}

/// Returns the answer to a request that has failed.
pub(crate) fn failed(code: Code, text: impl Into<String>) -> Answer {
    Answer::Failure(failure(code, text))
}

pub(crate) fn refusal_out(refusal: &Refusal) -> pb::Failure {
    let text = refusal.to_string();
    let about = |code, server: &ServerId, key: &Key, number: u64| pb::Failure {
        home: server_id_out(*server),
        key: key_out(key),
        number,
        ..failure(code, text.clone())
    };
    let behind = |code, by: &Option<TransactionId>| pb::Failure {
        by: by.map(id_out),
        ..failure(code, text.clone())
    };
    match refusal {
        Refusal::Changed { home, key, version } => about(Code::Changed, home, key, *version),
        Refusal::Fenced { home, key, mark } => about(Code::Fenced, home, key, *mark),
        Refusal::Busy { by } => behind(Code::Busy, by),
        Refusal::Withdrawn { by } => behind(Code::Withdrawn, by),
        Refusal::TooMany => failure(Code::TooMany, text),
        Refusal::Unavailable { why } => failure(Code::Unavailable, &**why),
        Refusal::Rejected { why } => failure(Code::Rejected, &**why),
    }
}

pub(crate) fn refusal_in(failure: pb::Failure) -> Result<Refusal, BadFrame> {
    let by = failure.by.as_ref().map(id_in);
    Ok(match failure.code() {
        Code::Changed => Refusal::Changed {
            home: server_id_in(&failure.home)?,
            key: key_in(&failure.key)?,
            version: failure.number,
        },
        Code::Fenced => Refusal::Fenced {
            home: server_id_in(&failure.home)?,
            key: key_in(&failure.key)?,
            mark: failure.number,
        },
        Code::Busy => Refusal::Busy { by },
        Code::Withdrawn => Refusal::Withdrawn { by },
        Code::TooMany => Refusal::TooMany,
        Code::Unavailable => Refusal::Unavailable {
            why: failure.text.into(),
        },
        _ => Refusal::Rejected {
            why: failure.text.into(),
        },
    })
}

pub(crate) fn message_out((from, to): (ServerId, ServerId), message: &Message) -> Said {
    use pb::message::Say as Out;
    let behind = |by: &Option<TransactionId>| pb::Behind { by: by.map(id_out) };
    let say = match &message.say {
        Say::Lock { part, is_in_order } => Out::Lock(pb::Lock {
            part: Some(part_out(part)),
            is_in_order: *is_in_order,
        }),
        Say::Locked { version, seen } => Out::Locked(pb::Locked {
            version: *version,
            seen: seen.iter().map(seen_out).collect(),
        }),
        Say::Queued { by } => Out::Queued(behind(by)),
        Say::Busy { by } => Out::Busy(behind(by)),
        Say::Refused(refusal) => Out::Refused(refusal_out(refusal)),
        Say::Commit { version } => Out::Commit(*version),
        Say::Done => Out::Done(true),
        Say::Unlock => Out::Unlock(true),
        Say::Ask => Out::Ask(true),
    };
    Said::Message(pb::Message {
        id: Some(id_out(message.transaction)),
        attempt: Some(attempt_out(message.attempt)),
        over: Some(attempt_out(message.over)),
        to: server_id_out(to),
        from: server_id_out(from),
        say: Some(say),
    })
}

/// Returns a closure that builds the refusal to send if `message` turns out to be invalid. The
/// closure returns `None` unless the message is a lock request.
pub(crate) fn refusal_of(
    message: &pb::Message,
) -> impl FnOnce(ServerId, ServerId, &BadFrame) -> Option<Said> + use<> {
    let is_lock = matches!(message.say, Some(pb::message::Say::Lock(_)));
    let (id, attempt) = (message.id.filter(|_| is_lock), message.attempt);
    move |own, to, error| {
        let why = format!("an object server cannot process the request: {error}").into();
        let message = Message {
            transaction: id_in(&id?),
            attempt: attempt_in(attempt),
            over: Attempt::default(),
            say: Say::Refused(Refusal::Rejected { why }),
        };
        Some(message_out((own, to), &message))
    }
}

/// Decodes a message and the identity of its recipient. Returns `None` if the message is of an
/// unknown kind, which a later release may send.
pub(crate) fn message_in(message: pb::Message) -> Result<Option<(ServerId, Message)>, BadFrame> {
    use pb::message::Say as In;
    let behind = |behind: pb::Behind| behind.by.as_ref().map(id_in);
    let Some(say) = message.say else {
        return Ok(None);
    };
    let say = match say {
        In::Lock(lock) => Say::Lock {
            part: Arc::new(part_in(lock.part.unwrap_or_default())?),
            is_in_order: lock.is_in_order,
        },
        In::Locked(locked) => Say::Locked {
            version: locked.version,
            seen: (locked.seen.into_iter().map(seen_in)).collect::<Result<_, _>>()?,
        },
        In::Queued(by) => Say::Queued { by: behind(by) },
        In::Busy(by) => Say::Busy { by: behind(by) },
        In::Refused(failure) => Say::Refused(refusal_in(failure)?),
        In::Commit(version) => Say::Commit { version },
        In::Done(_) => Say::Done,
        In::Unlock(_) => Say::Unlock,
        In::Ask(_) => Say::Ask,
    };
    let to = server_id_in(&message.to)?;
    let message = Message {
        transaction: some_id(message.id)?,
        attempt: attempt_in(message.attempt),
        over: attempt_in(message.over),
        say,
    };
    Ok(Some((to, message)))
}
