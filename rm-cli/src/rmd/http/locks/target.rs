//! The target of a hold: one lock, units of a semaphore, or several read-write locks.

use std::num::NonZeroU64;

use rm_core::access::NeededRights;
use rm_core::id::{NAME_BYTES_MAX, ResourceKey, TypeId};
use rm_core::modes::DeclaredType;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::AcquireError;
use rm_node::internal::any_lock::AnyMode;
use rm_rwlock::all::{LOCKS_MAX, LockSpec};
use rm_rwlock::{LockMode, RwLockType};
use rm_types::{PathType, SemaphoreType};
use serde::Serialize;

use super::body::{HoldBody, ListedLock};
use crate::rmd::http::reply::{HttpReply, invalid};

/// The locks of a hold.
#[derive(Debug)]
pub(super) struct HoldTarget {
    /// The distinct locks, in the order of their acquisition. They have one type, and there is at
    /// least one.
    pub(super) parts: Vec<TargetPart>,
    /// The index in `parts` of each element of the field `locks`, if the request has that field.
    listed: Option<Vec<usize>>,
}

/// One lock or semaphore of a hold.
#[derive(Clone, Debug)]
pub(super) struct TargetPart {
    pub(super) name: ResourceKey,
    pub(super) mode: AnyMode,
}

/// The fencing tokens of a hold, as fields of a response.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum FenceFields {
    One {
        fence: String,
    },
    Path {
        fence: String,
        path_fences: Vec<LevelFence>,
    },
    /// The token of each element of the field `locks`.
    Several {
        fences: Vec<String>,
    },
}

/// The token of a path or of one of its ancestors.
#[derive(Serialize)]
pub(super) struct LevelFence {
    path: String,
    token: String,
    is_ancestor: bool,
}

impl HoldTarget {
    pub(super) fn parse(declared: &[DeclaredType], body: &HoldBody) -> Result<Self, HttpReply> {
        let is_semaphore = body.capacity.is_some()
            || body.units.is_some()
            || body.r#type.as_deref() == Some(SemaphoreType::NAME);
        let has_single_fields = is_semaphore || body.r#type.is_some() || body.mode.is_some();

        let part = match (&body.name, &body.locks) {
            (Some(name), None) if is_semaphore => TargetPart::semaphore(name, body)?,
            (Some(name), None) => {
                TargetPart::lock(declared, name, body.r#type.as_deref(), body.mode.as_deref())?
            }
            (None, Some(locks)) if !has_single_fields => return Self::several(locks),
            (_, Some(_)) => {
                let error = "a request for several locks can list only read-write locks";
                let hint = "omit `name`, `type`, `mode`, `capacity` and `units`";
                return Err(invalid(error, hint));
            }
            (None, None) => {
                return Err(invalid(
                    "the request names no lock",
                    "set `name` or `locks`",
                ));
            }
        };
        if body.standby && part.spec().is_none() {
            let error = "only a request for read-write locks can be a standby";
            return Err(invalid(error, "omit `standby`"));
        }

        Ok(Self {
            parts: vec![part],
            listed: None,
        })
    }

    fn several(locks: &[ListedLock]) -> Result<Self, HttpReply> {
        let parse =
            |lock: &ListedLock| TargetPart::lock(&[], &lock.name, None, lock.mode.as_deref());
        let requested = locks.iter().map(parse).collect::<Result<Vec<_>, _>>()?;

        // `lock_all` returns its guards in this order. A writer sorts before a reader of the same
        // name, and is kept.
        let mut parts = requested.clone();
        parts.sort_by_cached_key(TargetPart::spec);
        parts.dedup_by(|next, first| next.name == first.name);
        if !(1..=LOCKS_MAX).contains(&parts.len()) {
            let error = format!("cannot acquire {} locks together", parts.len());
            return Err(invalid(&error, &format!("list 1 to {LOCKS_MAX} locks")));
        }

        let index_of = |wanted: &TargetPart| {
            parts.partition_point(|part| part.name.as_bytes() < wanted.name.as_bytes())
        };
        let listed = Some(requested.iter().map(index_of).collect());
        Ok(Self { parts, listed })
    }

    pub(super) fn type_id(&self) -> TypeId {
        self.parts[0].mode.type_id()
    }

    /// Returns `true` if the request has the field `locks`.
    pub(super) const fn is_list(&self) -> bool {
        self.listed.is_some()
    }

    /// Returns the distinct locks, if they are read-write locks.
    pub(super) fn read_write_locks(&self) -> Option<Vec<LockSpec>> {
        self.parts.iter().map(TargetPart::spec).collect()
    }

    /// Returns the number of names in the request, including duplicates.
    pub(super) fn name_count(&self) -> usize {
        self.listed.as_ref().map_or(1, Vec::len)
    }

    /// Returns the resources that the locks consist of, each with the rights that it needs.
    pub(super) fn resources(&self) -> Result<Vec<(ResourceKey, NeededRights)>, AcquireError> {
        let mut resources = Vec::new();
        for TargetPart { name, mode } in &self.parts {
            resources.extend(mode.resources(name)?);
        }
        Ok(resources)
    }

    /// Arranges the tokens of a held lock as the caller expects them.
    pub(super) fn fence_fields(&self, tokens: &[u64]) -> FenceFields {
        let text = |&index: &usize| tokens[index].to_string();
        if let Some(listed) = &self.listed {
            let fences = listed.iter().map(text).collect();
            return FenceFields::Several { fences };
        }

        let fence = text(&0);
        match self.parts[0].path_fences(tokens[0], &tokens[1..]) {
            Some(path_fences) => FenceFields::Path { fence, path_fences },
            None => FenceFields::One { fence },
        }
    }
}

impl TargetPart {
    /// Pairs each level of a path with its token. Returns `None` for another type, and for a hold
    /// from 0.2.0, which lacks the tokens of its `ancestors`.
    fn path_fences(&self, own: u64, ancestors: &[u64]) -> Option<Vec<LevelFence>> {
        let AnyMode::Path(mode) = self.mode else {
            return None;
        };
        let levels = PathType::steps(self.name.as_bytes(), mode != LockMode::Read).ok()?;
        if levels.len() != ancestors.len() + 1 {
            return None;
        }

        let fences = levels
            .iter()
            .enumerate()
            .map(|(depth, (path, _))| LevelFence {
                path: String::from_utf8_lossy(path).into_owned(),
                token: ancestors.get(depth).unwrap_or(&own).to_string(),
                is_ancestor: depth < ancestors.len(),
            });
        Some(fences.collect())
    }

    fn lock(
        declared: &[DeclaredType],
        name: &str,
        kind: Option<&str>,
        mode: Option<&str>,
    ) -> Result<Self, HttpReply> {
        let name = ResourceKey::new(name.as_bytes());
        let name = name.map_err(|error| invalid(&error.to_string(), "correct `name`"))?;

        let kind = kind.unwrap_or(RwLockType::NAME);
        let mode = AnyMode::named(declared, kind, mode.unwrap_or("write"));
        let mode = mode.map_err(|error| invalid(&error, "correct `type` or `mode`"))?;

        Ok(Self { name, mode })
    }

    fn semaphore(name: &str, body: &HoldBody) -> Result<Self, HttpReply> {
        let kind = body.r#type.as_deref().unwrap_or(SemaphoreType::NAME);
        if kind != SemaphoreType::NAME || body.mode.is_some() {
            let error = "a semaphore has no lock type and no mode";
            return Err(invalid(error, "omit `type` and `mode`"));
        }
        let Some(capacity) = body.capacity.and_then(NonZeroU64::new) else {
            let error = "a semaphore needs a capacity of at least 1";
            return Err(invalid(error, "set `capacity`"));
        };

        // The server would report an excess like one of its limits, which invites a retry.
        let units = body.units.unwrap_or(1);
        if !(1..=capacity.get()).contains(&units) {
            let error = format!("cannot acquire {units} units of this semaphore");
            return Err(invalid(&error, &format!("request 1 to {capacity} units")));
        }

        let name = SemaphoreType::join(name.as_bytes(), capacity).ok_or_else(|| {
            let longest = NAME_BYTES_MAX - format!("#{capacity}").len();
            let error = format!("the name of this semaphore must have 1 to {longest} bytes");
            invalid(&error, "correct `name`")
        })?;
        let mode = AnyMode::Units(units);
        Ok(Self { name, mode })
    }

    /// Describes a read-write lock for `lock_all`.
    fn spec(&self) -> Option<LockSpec> {
        let AnyMode::ReadWrite(mode) = self.mode else {
            return None;
        };
        Some(LockSpec::new(self.name.as_bytes(), mode))
    }

    /// Returns the name of the resource, for a message.
    pub(super) fn describe(&self) -> String {
        String::from_utf8_lossy(self.name.as_bytes()).into_owned()
    }
}
