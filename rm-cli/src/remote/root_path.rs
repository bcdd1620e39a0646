//! The names of the modes on the root path.
//!
//! Path locks exchange two modes on `/`, and servers report the exchanged names. Every answer that
//! is shown to a user or compared with a mode passes through this module once.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::Answer;
use rm_core::resource::ResourceType as _;
use rm_types::PathType;

/// Gives the modes on the root path the names that they have on other paths.
pub(crate) fn rename_modes(mut answer: Answer) -> Answer {
    if let Answer::Show(Some(view)) = &mut answer
        && is_root(view.type_id, &view.key)
    {
        for entry in &mut view.entries {
            PathType::rename_root_mode(&mut entry.mode);
        }
    }
    if let Answer::Top(view) = &mut answer {
        for wait in &mut view.waits {
            if is_root(wait.type_id, &wait.key) {
                PathType::rename_root_mode(&mut wait.mode);
            }
        }
    }
    answer
}

fn is_root(type_id: TypeId, key: &ResourceKey) -> bool {
    type_id == PathType::ID && key.as_bytes() == PathType::ROOT
}
