//! A pool of numbered, interchangeable GPUs.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_types::Ids;
use rm_types::id_range::Count;

/// A resource type for pools of up to 1,024 GPUs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pool {
    pub(crate) gpus: u64,
}

impl ResourceType for Pool {
    type Credit = Ids;
    type Level = Count;
    const ID: TypeId = TypeId(5_002);
    const NAME: &'static str = "gpus";

    fn capital(&self, _pool: &ResourceKey) -> Ids {
        Ids::range(0, self.gpus)
    }
}
