//! Encoding and decoding of the query about a node's activity (`rmctl top`), and of its response.

use rm_core::id::TypeId;
use rm_core::inspect::{HotResource, LongWait, Query, TopView};

use super::limits::{self, NAME_BYTES_MAX, TOP_MAX};
use super::{WireError, generated as pb, message_in, message_out, try_map};

pub(super) fn query_out(prefix: &[u8], limit: u32) -> Result<pb::TopQuery, WireError> {
    limits::length("TopQuery.prefix", prefix.len(), 0, NAME_BYTES_MAX)?;
    Ok(pb::TopQuery {
        prefix: message_out::bytes(prefix),
        limit,
    })
}

pub(super) fn query_in(query: &pb::TopQuery) -> Result<Query, WireError> {
    limits::length("TopQuery.prefix", query.prefix.len(), 0, NAME_BYTES_MAX)?;
    Ok(Query::Top {
        prefix: query.prefix.to_vec(),
        limit: query.limit,
    })
}

pub(super) fn top_out(view: &TopView) -> Result<pb::TopAnswer, WireError> {
    limits::count("TopAnswer.hot", view.hot.len(), TOP_MAX as usize)?;
    limits::count("TopAnswer.waits", view.waits.len(), TOP_MAX as usize)?;
    Ok(pb::TopAnswer {
        node: message_out::text(&view.node),
        uptime_nanos: message_out::duration(view.uptime),
        hot: view.hot.iter().map(hot_out).collect(),
        waits: view.waits.iter().map(wait_out).collect(),
        omitted: view.omitted,
    })
}

pub(super) fn top_in(view: pb::TopAnswer) -> Result<TopView, WireError> {
    Ok(TopView {
        node: message_in::text("TopAnswer.node", view.node)?,
        uptime: message_in::duration("TopAnswer.uptime", view.uptime_nanos)?,
        hot: try_map(view.hot, hot_in)?,
        waits: try_map(view.waits, wait_in)?,
        omitted: view.omitted,
    })
}

fn hot_out(hot: &HotResource) -> pb::HotResource {
    pb::HotResource {
        type_id: hot.type_id.0,
        type_name: message_out::text(&hot.type_name),
        key: message_out::bytes(hot.key.as_bytes()),
        grants: hot.grants,
        recalls: hot.recalls,
        uncertain: hot.uncertain,
    }
}

fn hot_in(hot: pb::HotResource) -> Result<HotResource, WireError> {
    Ok(HotResource {
        type_id: TypeId(hot.type_id),
        type_name: message_in::text("HotResource.type_name", hot.type_name)?,
        key: message_in::key("HotResource.key", &hot.key)?,
        grants: hot.grants,
        recalls: hot.recalls,
        uncertain: hot.uncertain,
    })
}

fn wait_out(wait: &LongWait) -> pb::LongWait {
    pb::LongWait {
        type_id: wait.type_id.0,
        type_name: message_out::text(&wait.type_name),
        key: message_out::bytes(wait.key.as_bytes()),
        node: message_out::text(&wait.node),
        via: message_out::text(&wait.via),
        mode: message_out::text(&wait.mode),
        label: message_out::text(&wait.label),
        age_nanos: message_out::duration(wait.age),
        order: message_out::order(&wait.order),
        transaction: wait.transaction.as_ref().and_then(message_out::order),
    }
}

fn wait_in(wait: pb::LongWait) -> Result<LongWait, WireError> {
    Ok(LongWait {
        type_id: TypeId(wait.type_id),
        type_name: message_in::text("LongWait.type_name", wait.type_name)?,
        key: message_in::key("LongWait.key", &wait.key)?,
        node: message_in::text("LongWait.node", wait.node)?,
        via: message_in::text("LongWait.via", wait.via)?,
        mode: message_in::text("LongWait.mode", wait.mode)?,
        label: message_in::text("LongWait.label", wait.label)?,
        age: message_in::duration("LongWait.age", wait.age_nanos)?,
        order: message_in::order("LongWait.order", wait.order)?,
        transaction: message_in::optional_order("LongWait.transaction", wait.transaction)?,
    })
}
