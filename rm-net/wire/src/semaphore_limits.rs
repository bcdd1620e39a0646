//! Encoding and decoding of the messages in which members agree on the limits of semaphores.

use core::num::NonZeroU64;

use bytes::Bytes;
use rm_core::id::Stamp;
use rm_core::semaphore_limits::{
    ANNOUNCED_MAX, Announcement, AnnouncementAck, CloseRequest, LimitId, REQUESTS_MAX, RIVALS_MAX,
    Verdict,
};

use super::{WireError, generated as pb, limits, message_in, message_out, try_map};

pub(super) fn announcement_out(it: &Announcement) -> Result<pb::Limits, WireError> {
    limits::count("Limits.requests", it.requests.len(), REQUESTS_MAX)?;
    let request = |request: &CloseRequest| pb::CloseRequest {
        key: message_out::bytes(request.key.as_bytes()),
        limit: request.limit.get(),
        since: request.since.0,
        recalls: request.recalls,
    };
    Ok(pb::Limits {
        number: it.number,
        epoch: it.epoch,
        withdrawn: ids_out("Limits.withdrawn", &it.withdrawn, ANNOUNCED_MAX)?,
        added: ids_out("Limits.added", &it.added, ANNOUNCED_MAX)?,
        is_complete: it.is_complete,
        requests: it.requests.iter().map(request).collect(),
    })
}

pub(super) fn announcement_in(it: &pb::Limits) -> Result<Announcement, WireError> {
    let request = |request: &pb::CloseRequest| {
        Ok(CloseRequest {
            key: message_in::key("CloseRequest.key", &request.key)?,
            limit: message_in::required("CloseRequest.limit", NonZeroU64::new(request.limit))?,
            since: Stamp(request.since),
            recalls: request.recalls,
        })
    };
    Ok(Announcement {
        number: it.number,
        epoch: it.epoch,
        withdrawn: ids_in("Limits.withdrawn", &it.withdrawn, ANNOUNCED_MAX)?,
        added: ids_in("Limits.added", &it.added, ANNOUNCED_MAX)?,
        is_complete: it.is_complete,
        requests: try_map(&it.requests, request)?,
    })
}

pub(super) fn ack_out(it: &AnnouncementAck) -> Result<pb::LimitsAck, WireError> {
    limits::count("LimitsAck.verdicts", it.verdicts.len(), REQUESTS_MAX)?;
    let code = |verdict: &Verdict| match verdict {
        Verdict::Undecided => 0,
        Verdict::Closed => 1,
        Verdict::Recalling => 2,
        Verdict::InUse => 3,
    };
    Ok(pb::LimitsAck {
        number: it.number,
        answered: it.answered,
        siblings: ids_out("LimitsAck.siblings", &it.siblings, RIVALS_MAX)?,
        is_informed: it.is_informed,
        is_out_of_room: it.is_out_of_room,
        verdicts: it.verdicts.iter().map(code).collect(),
    })
}

pub(super) fn ack_in(it: &pb::LimitsAck) -> Result<AnnouncementAck, WireError> {
    limits::count("LimitsAck.verdicts", it.verdicts.len(), REQUESTS_MAX)?;
    let verdict = |code: &u8| match code {
        1 => Verdict::Closed,
        2 => Verdict::Recalling,
        3 => Verdict::InUse,
        _ => Verdict::Undecided,
    };
    Ok(AnnouncementAck {
        number: it.number,
        answered: it.answered,
        siblings: ids_in("LimitsAck.siblings", &it.siblings, RIVALS_MAX)?,
        is_informed: it.is_informed,
        is_out_of_room: it.is_out_of_room,
        verdicts: it.verdicts.iter().map(verdict).collect(),
    })
}

fn ids_out(field: &'static str, ids: &[LimitId], max: usize) -> Result<Bytes, WireError> {
    limits::count(field, ids.len(), max)?;
    let numbers = ids.iter().flat_map(|id| [id.name, id.limit.get()]);
    Ok(numbers.flat_map(u64::to_le_bytes).collect())
}

fn ids_in(field: &'static str, bytes: &[u8], max: usize) -> Result<Vec<LimitId>, WireError> {
    let (ids, rest) = bytes.as_chunks();
    limits::count(field, ids.len(), max)?;
    limits::length(field, rest.len(), 0, 0)?;

    let id = |&bytes: &[u8; 16]| {
        let both = u128::from_le_bytes(bytes);
        let limit = message_in::required(field, NonZeroU64::new((both >> 64) as u64))?;
        let name = both as u64;
        Ok(LimitId { name, limit })
    };
    ids.iter().map(id).collect()
}
