//! The access rights that the credit of a path needs.
//!
//! The credit has two components. Every mode takes a share of the common one, and `Write` takes all
//! of it. `Read` and `IntentWrite` also take a share of the other one, each in its own
//! compatibility class.

use rm_core::access::{Access, NeededRights, PATH_TYPE};
use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType;

use super::{PathMode, PathType};

type PathLevel = <PathType as ResourceType>::Level;
type PathCredit = <PathType as ResourceType>::Credit;

const _: () = assert!(PathType::ID.0 == PATH_TYPE.0);

/// Returns the rights for all modes that `ask` can be used for on the path `key`.
pub(super) fn needed(key: &ResourceKey, ask: &PathLevel, capital: &PathCredit) -> NeededRights {
    let shares = PathLevel::from(PathMode::IntentRead).amount;
    let (mut has_classified, mut has_all_classified) = (false, false);
    for ((asked, share), all) in ask.amount.iter().zip(shares).zip(capital) {
        let is_all = asked.0 >= all.0;
        if share.0 == 0 {
            has_classified = asked.0 > 0;
            has_all_classified = is_all;
        } else if is_all {
            return Access::Exclusive.into();
        }
    }

    // A debtor with the whole component can change its class, and an amount without a known class
    // may be granted in either class.
    let is_only_for = |mode: PathMode| {
        let is_root = key.as_bytes() == PathType::ROOT;
        let level = PathLevel::from(if is_root { mode.on_root() } else { mode });
        !has_all_classified && PathType::classes_of(ask) == PathType::classes_of(&level)
    };
    let can_read = has_classified && !is_only_for(PathMode::IntentWrite);
    let can_write_below = has_classified && !is_only_for(PathMode::Read);

    NeededRights {
        whole: can_read.then_some(Access::Share),
        intention: Some(match can_write_below {
            true => Access::Exclusive,
            false => Access::Share,
        }),
    }
}
