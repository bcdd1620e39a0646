//! Decisions about sets of names, which path locks need.
//!
//! A lock on a path covers the path's *subtree*: the path and all paths below it. Reading, writing
//! or revoking the path therefore needs that right for the whole subtree. An intention lock needs
//! the right for at least one name below the path.

use super::{Rule, RuleScope, Rules, any_allowed};
use crate::access::names::{PATH_ROOT, PATH_TYPE};
use crate::access::{Action, Allowance, Forbidden, Identity, Target};
use crate::id::{ResourceKey, TypeId};

/// Returns the prefix that all paths below `path` share.
fn prefix_below(path: &ResourceKey) -> Vec<u8> {
    match path.as_bytes() {
        PATH_ROOT => Vec::new(),
        path => [path, b"/"].concat(),
    }
}

impl Rule {
    /// Returns `true` if the rule applies to at least one name that starts with `prefix`. A type of
    /// `None` stands for all types.
    fn overlaps(&self, type_id: Option<TypeId>, prefix: &[u8]) -> bool {
        let has_type = self.types.is_empty() || type_id.is_none_or(|id| self.types.contains(&id));
        let overlaps = |own: &Vec<u8>| own.starts_with(prefix) || prefix.starts_with(own);
        let mut meanings = self.meanings.iter();
        has_type
            && (self.names.is_empty()
                || self.names.iter().any(overlaps)
                || meanings.any(|meaning| meaning.overlaps(type_id, prefix)))
    }
}

impl Rules {
    /// Checks whether `identity` may perform `action` on every name that starts with `prefix`. A
    /// type of `None` stands for all types.
    #[doc(hidden)]
    pub fn check_prefix(
        &self,
        identity: &Identity,
        action: Action,
        type_id: Option<TypeId>,
        prefix: &[u8],
    ) -> Result<(), Forbidden> {
        let denies = |rule: &Rule| rule.overlaps(type_id, prefix) && rule.takes(identity, action);
        match self.deny.iter().position(denies) {
            Some(index) => Err(Forbidden {
                identity: identity.clone(),
                action: Some(action),
                deny: Some(index + 1),
            }),
            None => self.decide(identity, action, RuleScope::Prefix(type_id, prefix)),
        }
    }

    /// Checks whether `identity` may perform `action` on every name that a lock on the resource
    /// covers. Only a path covers more than its own name.
    pub(crate) fn check_covered(
        &self,
        identity: &Identity,
        action: Action,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Result<(), Forbidden> {
        let target = Target::Resource(type_id, key);
        self.decide(identity, action, RuleScope::One(target))?;
        if type_id != PATH_TYPE {
            return Ok(());
        }
        self.check_prefix(identity, action, Some(PATH_TYPE), &prefix_below(key))
    }

    /// Returns the intention locks that `identity` may take on a path. For other resource types,
    /// this is the same as [`allowance`](Self::allowance).
    #[doc(hidden)]
    #[must_use]
    pub fn intention_allowance(
        &self,
        identity: &Identity,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Allowance {
        if type_id != PATH_TYPE {
            return self.allowance(identity, type_id, key);
        }

        let below = prefix_below(key);
        Allowance::of(|action| {
            let giving = self.rules_giving(identity, action);
            let listed = giving.flat_map(|rule| rule.names.iter().map(Vec::as_slice));
            let narrower = listed.filter(|prefix| prefix.starts_with(&below));
            let scopes = [&below[..]].into_iter().chain(narrower);
            let scopes = scopes.map(|prefix| RuleScope::Prefix(Some(PATH_TYPE), prefix));
            any_allowed(scopes.map(|scope| self.decide(identity, action, scope)))
        })
    }
}
