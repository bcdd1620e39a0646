//! The resources that a lock's name stands for, and the uses of them that count.
//!
//! A lock on the path `a` covers `a/b`, although the resource `a/b` shows neither its holder nor its
//! waiters. The path `/a/` has the key `a`, and the semaphore `a` has keys such as `a#4`.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType as _;
use rm_types::{PathType, SemaphoreType};

use super::graph::{Graph, INTENTIONS};
use crate::remote::keys::{ResourceId, path_keys, resource_key, semaphore_prefix};

/// The lock that a survey is about.
#[derive(Clone, Debug)]
pub(crate) struct Subject {
    pub(crate) name: ResourceKey,
    pub(super) spelling: Spelling,
    pub(super) conflicts: Conflicts,
}

/// How a name selects resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Spelling {
    /// The name as it was given to a lock of any type.
    AnyType,
    /// The name as it was given to a lock of this type.
    OfType(TypeId),
    /// The key of one resource of this type.
    Key(TypeId),
}

/// The holders and waiters that make a lock busy.
#[derive(Clone, Debug)]
pub(crate) enum Conflicts {
    /// All of them, except for those with the listed modes.
    Except(Vec<Compatible>),
    /// The holders of all resources but this one, which is being revoked.
    HoldersBesides(ResourceId),
}

/// The modes of one resource that do not block a request.
#[derive(Clone, Debug)]
pub(crate) struct Compatible {
    pub(crate) resource: ResourceId,
    pub(crate) modes: Vec<String>,
}

impl Subject {
    /// Selects the lock `name` of the type `only`, or of all types.
    pub(crate) fn named(name: &ResourceKey, only: Option<TypeId>) -> Self {
        Self {
            name: name.clone(),
            spelling: only.map_or(Spelling::AnyType, Spelling::OfType),
            conflicts: Conflicts::Except(Vec::new()),
        }
    }

    /// Selects exactly one resource.
    pub(crate) fn exactly(type_id: TypeId, key: &ResourceKey) -> Self {
        Self {
            spelling: Spelling::Key(type_id),
            ..Self::named(key, None)
        }
    }

    /// Sets the uses that count.
    pub(crate) fn with(self, conflicts: Conflicts) -> Self {
        Self { conflicts, ..self }
    }

    /// Returns `true` if `graph` belongs to a path above this lock.
    pub(crate) fn is_below(&self, graph: &Graph) -> bool {
        self.is_ancestor(&ResourceId::new(graph.type_id, &graph.key))
    }

    pub(super) fn is_ancestor(&self, resource: &ResourceId) -> bool {
        resource.type_id == PathType::ID
            && self.spelling != Spelling::Key(PathType::ID)
            && resource.key != resource_key(PathType::ID, &self.name)
    }

    /// Returns the selected type, or `None` for all types.
    pub(super) const fn only(&self) -> Option<TypeId> {
        match self.spelling {
            Spelling::AnyType => None,
            Spelling::OfType(type_id) | Spelling::Key(type_id) => Some(type_id),
        }
    }

    /// Returns the resources whose keys follow from the name. A path precedes its ancestors.
    pub(super) fn known_resources(&self) -> Vec<ResourceId> {
        match self.spelling {
            Spelling::AnyType | Spelling::OfType(PathType::ID) => {
                let path = |key| ResourceId::new(PathType::ID, &key);
                path_keys(&self.name).map(path).collect()
            }
            Spelling::OfType(SemaphoreType::ID) => Vec::new(),
            Spelling::OfType(type_id) | Spelling::Key(type_id) => {
                vec![ResourceId::new(type_id, &self.name)]
            }
        }
    }

    /// Returns `true` if the servers must be searched for further resources. A `#` does not prove
    /// that a semaphore's name includes its units.
    pub(super) const fn needs_search(&self) -> bool {
        matches!(
            self.spelling,
            Spelling::AnyType | Spelling::OfType(SemaphoreType::ID)
        )
    }

    /// Returns the resource that is being revoked, if any.
    pub(super) const fn revoked(&self) -> Option<&ResourceId> {
        match &self.conflicts {
            Conflicts::Except(_) => None,
            Conflicts::HoldersBesides(revoked) => Some(revoked),
        }
    }

    /// Returns `true` if the access rules may hide the whole lock. A release needs no permission to
    /// inspect, unless it lacks the units of a semaphore and so has revoked nothing.
    pub(super) fn may_be_hidden(&self) -> bool {
        let has_key = |it: &ResourceId| semaphore_prefix(it.type_id, &it.key).is_none();
        self.revoked().is_some_and(has_key)
    }

    /// Returns the modes of `resource` that do not count.
    pub(super) fn compatible(&self, resource: &ResourceId) -> Vec<String> {
        let listed = match &self.conflicts {
            Conflicts::Except(all) => all.iter().find(|it| it.resource == *resource),
            Conflicts::HoldersBesides(_) => None,
        };
        match listed {
            Some(compatible) => compatible.modes.clone(),
            None if self.is_ancestor(resource) => INTENTIONS.map(String::from).into(),
            None => Vec::new(),
        }
    }
}
