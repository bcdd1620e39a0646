//! Checks that a debtor and its creditor agree on the resource types and their capitals. A
//! resource's *capital* is the total amount of its credit.
//!
//! A resource must have the same capital on every node. A node that assumes a smaller capital would
//! mistake a part of it for exclusive access. A node that assumes a larger capital would wait for
//! credit that does not exist. If this node has a different capital for a resource, or does not
//! know its type, it lends the debtor none of that resource. The request fails immediately with a
//! description of the mismatch.
//!
//! A debtor's hello message announces the default capital of each type. A request or claim states
//! the resource's capital if it differs from that default. It always does so for a custom type,
//! because a hello has room only for some capitals, and a resumed session may predate the type.

use super::{Domain, Driver};
use crate::id::PeerId;
use crate::item::{CAPITAL_BYTES_MAX, CAPITALS_MAX, Capital, Item, StatedCapital};
use crate::message::Message;
use crate::modes::{TYPES_MAX, TypeDescription};
use crate::runtime::routing::mismatch::any_resource;
use crate::runtime::table::erased::AnyTable;

/// Maximum size of the capitals in a hello message, which must fit in a connection's first frame.
const ANNOUNCED_BYTES_MAX: usize = 2_800;

/// Upper bound on the encoded size of a [`Capital`], excluding its amount.
const CAPITAL_OVERHEAD: usize = 10;

impl Domain {
    /// Returns `true` if `item` is a request or claim from a debtor that disagrees with this node
    /// about the resource's total credit.
    pub(super) fn has_capital_mismatch(
        &self,
        from: PeerId,
        item: &Item,
        table: &dyn AnyTable,
    ) -> bool {
        if !matches!(item.message, Message::Want(_) | Message::Claim(_)) {
            return false;
        }

        let here = || table.capital_of(&item.key);
        if let Some(stated) = &item.capital {
            return **stated != StatedCapital::of(here());
        }

        // The debtor assumes its default.
        let announced = &self.context().announced_capitals;
        match announced.other(from, item.type_id) {
            Some(default) => default != here(),
            None => {
                table.has_own_capital(&item.key)
                    && here().0.len() <= CAPITAL_BYTES_MAX
                    && announced.has(from)
            }
        }
    }
}

impl Driver<'_> {
    /// Returns the default capitals to announce to a creditor.
    #[must_use]
    pub fn capitals(self) -> Vec<Capital> {
        let key = any_resource();
        let default_capital = |type_id| {
            let amount = self.table(type_id)?.capital_of(&key);
            (amount.0.len() <= CAPITAL_BYTES_MAX).then_some(Capital { type_id, amount })
        };

        let mut bytes = 0;
        let fits = |capital: &Capital| {
            bytes += CAPITAL_OVERHEAD + capital.amount.0.len();
            bytes <= ANNOUNCED_BYTES_MAX
        };

        let capitals = self.type_ids().filter_map(default_capital);
        capitals.take_while(fits).take(CAPITALS_MAX).collect()
    }

    /// Describes this node's resource types.
    #[must_use]
    pub fn describe_types(self) -> Vec<TypeDescription> {
        let describe = |id| {
            let table = self.table(id)?;
            Some(TypeDescription {
                id,
                name: table.type_name().into(),
                capital_digest: table.capital_of(&any_resource()).digest(),
                table: table.modes(),
            })
        };

        let types = self.type_ids().filter_map(describe);
        types.take(TYPES_MAX).collect()
    }

    /// Checks that a debtor defines the same total credit for each resource type as this node does,
    /// and records any mismatch. Call this before delivering the debtor's first message.
    pub fn compare_capitals(self, debtor: PeerId, capitals: &[Capital]) {
        if capitals.is_empty() {
            return;
        }

        let key = any_resource();
        let differs = |capital: &&Capital| {
            let table = self.table(capital.type_id);
            table.is_some_and(|table| table.capital_of(&key) != capital.amount)
        };
        let mismatched = capitals.iter().filter(differs).cloned().collect();
        self.context().announced_capitals.add(debtor, mismatched);
    }
}
