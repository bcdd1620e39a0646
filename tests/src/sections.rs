//! A resource type whose credit has several independent parts.

use rm_core::credit::Units;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;

/// Number of independent parts of a resource.
pub const PARTS: usize = 6;

/// A document whose sections each have this number of shares.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sections(pub u64);

impl ResourceType for Sections {
    type Credit = [Units; PARTS];
    type Level = [Units; PARTS];
    const ID: TypeId = TypeId(6_204);
    const NAME: &'static str = "sections";

    fn capital(&self, _: &ResourceKey) -> [Units; PARTS] {
        [Units(self.0); PARTS]
    }
}
