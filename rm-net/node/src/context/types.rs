//! The resource types registered with a node or client.
//!
//! Nodes may register different types. A creditor denies a request for a type that it does not
//! know, and gives the unknown type as the reason.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::{ResourceType, assert_registrable};
use rm_core::runtime::Domain;
#[cfg(feature = "dlm")]
use rm_dlm::{CounterType, DlmType};
use rm_rwlock::RwLockType;
use rm_types::{ByteRangeType, IdRangeType, PathType, SemaphoreType, SequenceType};

/// The type ID that represents objects in access rules.
#[cfg(feature = "txn")]
pub(crate) const OBJECT_TYPE: TypeId = rm_core::access::OBJECT_TYPE;
/// The type name that represents objects in access rules.
pub const OBJECT_TYPE_NAME: &str = "object";

/// A function that registers a built-in type. Each built-in type's crate provides this function, so
/// that the generic code is instantiated in that crate.
type RegisterType = fn(Domain) -> Domain;

type Register = Arc<dyn Fn(Domain) -> Domain + Send + Sync>;

/// A list of resource types to register with a domain.
#[derive(Clone)]
pub struct TypeList {
    by_id: BTreeMap<TypeId, (&'static str, Register)>,
}

impl TypeList {
    /// Adds a resource type.
    ///
    /// # Panics
    ///
    /// Panics if the type's ID is reserved or already in the list, or if its epochs overlap.
    pub fn register<T: ResourceType>(&mut self, resource_type: T) {
        assert_registrable(&resource_type);

        let key = ResourceKey::new(b"any").expect("the name is valid");
        let (id, name) = T::identity(&resource_type.capital(&key));
        let register: Register = Arc::new(move |domain| domain.with_type(resource_type.clone()));
        if let Some((former, _)) = self.by_id.insert(id, (name, register)) {
            panic!(
                "the resource types {former} and {name} have the same number, {}",
                id.0
            );
        }
    }

    /// Returns the name of the type with the given ID.
    pub fn name_of(&self, id: TypeId) -> Option<&'static str> {
        self.by_id.get(&id).map(|(name, _)| *name)
    }

    /// Returns the names of the types.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.by_id.values().map(|(name, _)| *name)
    }

    /// Returns the ID of the type called `name`.
    pub fn id_of(&self, name: &str) -> Option<TypeId> {
        #[cfg(feature = "txn")]
        if name == OBJECT_TYPE_NAME {
            return Some(OBJECT_TYPE);
        }
        let mut all = self.by_id.iter();
        all.find(|(_, (known, _))| *known == name)
            .map(|(id, _)| *id)
    }

    /// Registers all of the types with `domain`.
    pub(crate) fn equip(&self, domain: Domain) -> Domain {
        let register = self.by_id.values();
        register.fold(domain, |domain, (_, register)| register(domain))
    }
}

impl Default for TypeList {
    /// Returns the list of built-in types.
    fn default() -> Self {
        let by_id = BTreeMap::from([
            built_in::<RwLockType>(RwLockType::register),
            built_in::<SemaphoreType>(SemaphoreType::register),
            built_in::<ByteRangeType>(ByteRangeType::register),
            built_in::<IdRangeType>(IdRangeType::register),
            built_in::<SequenceType>(SequenceType::register),
            built_in::<PathType>(PathType::register),
            #[cfg(feature = "dlm")]
            built_in::<DlmType>(DlmType::register),
            #[cfg(feature = "dlm")]
            built_in::<CounterType>(CounterType::register),
        ]);
        Self { by_id }
    }
}

/// Returns the entry of a built-in type.
fn built_in<T: ResourceType>(register: RegisterType) -> (TypeId, (&'static str, Register)) {
    (T::ID, (T::NAME, Arc::new(register)))
}

impl fmt::Debug for TypeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.by_id.iter().map(|(id, (name, _))| (id.0, name));
        f.debug_map().entries(names).finish()
    }
}
