//! The maximum length of each list in `proto/objects.proto`, as a table for
//! [`list_scan`](rm_wire::list_scan).

use rm_wire::list_scan::Field;

use super::KEYS_MAX;
use crate::objects::wire::{SERVERS_MAX, STEPS_MAX};

/// Maximum number of object servers in an introduction.
const ADDRESSES_MAX: usize = 65_536;
/// Maximum number of entries in a list of pending transactions.
const PENDING_MAX: usize = 4_096;

pub(super) const PACKET: &[Field] = &[Field::new("Packet.said", 35, 1, SAID)];
const SAID: &[Field] = &[
    Field::new("Said.introduction", 1, 1, INTRODUCTION),
    Field::new("Said.request", 2, 1, REQUEST),
    Field::new("Said.response", 3, 1, RESPONSE),
    Field::new("Said.message", 4, 1, MESSAGE),
];
const INTRODUCTION: &[Field] = &[
    Field::new("Introduction.places", 4, ADDRESSES_MAX, &[]),
    Field::new("Introduction.owners", 7, ADDRESSES_MAX, &[]),
];
const REQUEST: &[Field] = &[
    Field::new("Request.run", 2, 1, TRANSACTION),
    Field::new("Request.read", 4, 1, KEYS),
];
const TRANSACTION: &[Field] = &[Field::new("Transaction.parts", 3, SERVERS_MAX, NODE_PART)];
const NODE_PART: &[Field] = &[Field::new("NodePart.part", 2, 1, PART)];
const PART: &[Field] = &[Field::new("Part.steps", 1, STEPS_MAX, &[])];
const KEYS: &[Field] = &[Field::new("Keys.keys", 1, KEYS_MAX, &[])];
const RESPONSE: &[Field] = &[
    Field::new("Response.values", 3, 1, VALUES),
    Field::new("Response.pending", 5, 1, PENDING),
    Field::new("Response.sums", 8, 1, SUMS),
    Field::new("Response.maintenance", 9, 1, MAINTENANCE),
];
const MAINTENANCE: &[Field] = &[Field::new("MaintenanceReply.status", 1, 1, STATUS)];
const STATUS: &[Field] = &[Field::new("ObjectsStatus.keys", 3, KEYS_MAX, &[])];
const VALUES: &[Field] = &[Field::new("Values.values", 1, KEYS_MAX, &[])];
const SUMS: &[Field] = &[Field::new("Sums.values", 2, SERVERS_MAX * STEPS_MAX, &[])];
const PENDING: &[Field] = &[Field::new("PendingList.entries", 1, PENDING_MAX, ENTRY)];
const ENTRY: &[Field] = &[
    Field::new("PendingEntry.keys", 5, STEPS_MAX, &[]),
    Field::new("PendingEntry.waits_for", 6, SERVERS_MAX, &[]),
    Field::new("PendingEntry.waits_for_ids", 10, SERVERS_MAX, &[]),
];
const MESSAGE: &[Field] = &[
    Field::new("Message.lock", 5, 1, LOCK),
    Field::new("Message.locked", 6, 1, LOCKED),
];
const LOCK: &[Field] = &[Field::new("Lock.part", 1, 1, PEER_PART)];
/// The step limit for a transaction part received from another server. It is deliberately high, so
/// that an oversized part from a later release fails only its own transaction instead of closing
/// the connection.
const PEER_PART: &[Field] = &[Field::new("Part.steps", 1, SERVERS_MAX * STEPS_MAX, &[])];
const LOCKED: &[Field] = &[Field::new("Locked.seen", 2, STEPS_MAX, &[])];

#[cfg(test)]
#[path = "../../../../../wire/src/tests/schema.rs"]
mod schema;

#[cfg(test)]
mod tests {
    use super::schema::{counted_lists, declared_lists};

    #[test]
    fn every_list_of_the_object_schema_is_counted() {
        let schema = include_str!("../../../../../proto/objects.proto");
        assert_eq!(counted_lists(super::PACKET), declared_lists(schema));
    }
}
