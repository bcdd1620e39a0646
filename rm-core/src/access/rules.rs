//! The rules of a node: which identity may do what with which resources.
//!
//! There are two lists. What an *allow* rule names is allowed, unless a *deny* rule names it too; everything else is
//! forbidden. The order of rules means nothing. So a rule says the same wherever it stands, files of rules can be joined, one
//! more deny rule can only take away, and one more allow rule can only give.
//!
//! Without any rule everything is allowed to everybody whom the transport lets in ([`Rules::open`]).
//!
//! A rule with names or types is about resources. One with neither is about everything, the node itself included.
//!
//! Rules bound what is *asked of this node*: they say nothing of what those do with it who got it. Whoever may borrow may lend
//! on, so a node in the middle of a tree has rules of its own for those below, and counts as one identity above.

use thiserror::Error;

use super::action::{Action, Target};
use super::decision::{Allowance, Forbidden};
use super::identity::{Identity, is_unprintable};
use crate::id::{NAME_BYTES_MAX, ResourceKey, TypeId};

/// The most rules of one node: each question goes through all of them.
pub const RULES_MAX: usize = 1_024;

/// The most identities, names or types in one rule.
pub const ENTRIES_MAX: usize = 256;

/// The identities that a rule is about: one, or all that start or end in the same way.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Pattern {
    Exact(String),
    StartsWith(String),
    EndsWith(String),
}

impl Pattern {
    fn parse(text: &str) -> Option<Self> {
        let is_bad =
            text.is_empty() || text.len() > NAME_BYTES_MAX || text.contains(is_unprintable);
        let pattern = match (text.strip_suffix('*'), text.strip_prefix('*')) {
            (Some(start), _) => Self::StartsWith(start.into()),
            (None, Some(end)) => Self::EndsWith(end.into()),
            (None, None) => Self::Exact(text.into()),
        };
        let has_another = pattern.text().contains('*');
        (!is_bad && !has_another).then_some(pattern)
    }

    fn text(&self) -> &str {
        match self {
            Self::Exact(text) | Self::StartsWith(text) | Self::EndsWith(text) => text,
        }
    }

    fn matches(&self, identity: &str) -> bool {
        match self {
            Self::Exact(text) => identity == text,
            Self::StartsWith(start) => identity.starts_with(start.as_str()),
            Self::EndsWith(end) => identity.ends_with(end.as_str()),
        }
    }

    /// Returns whether this pattern matches whatever `other` matches.
    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (_, Self::Exact(text)) => self.matches(text),
            (Self::StartsWith(_), Self::StartsWith(text)) => self.matches(text),
            (Self::EndsWith(_), Self::EndsWith(text)) => self.matches(text),
            _ => self.text().is_empty() && !matches!(self, Self::Exact(_)),
        }
    }
}

/// One rule, of either list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    who: Vec<Pattern>,
    /// Prefixes of names; none: any name.
    names: Vec<Vec<u8>>,
    /// None: any type.
    types: Vec<TypeId>,
    what: Vec<Action>,
}

impl Rule {
    /// A rule about all resources of all types, and the node itself. An identity with a `*` in front or at the end stands for
    /// all that end or start so; `*` alone for everybody.
    ///
    /// # Errors
    /// [`BadRule`] where there is nobody or nothing in it, or too much, or an identity makes no sense.
    pub fn new<S: AsRef<str>>(
        who: impl IntoIterator<Item = S>,
        what: impl IntoIterator<Item = Action>,
    ) -> Result<Self, BadRule> {
        let pattern = |text: S| {
            let text = text.as_ref();
            let bad = || BadRule::Identity { text: text.into() };
            Pattern::parse(text).ok_or_else(bad)
        };
        let who = who
            .into_iter()
            .map(pattern)
            .collect::<Result<Vec<_>, _>>()?;
        let what = what.into_iter().collect::<Vec<_>>();
        check_count("who", who.len())?;
        if what.is_empty() {
            return Err(BadRule::Empty { key: "what" });
        }
        Ok(Self {
            who,
            names: Vec::new(),
            types: Vec::new(),
            what,
        })
    }

    /// Limits the rule to resources whose names start with one of `prefixes` only.
    ///
    /// # Errors
    /// [`BadRule`] where there are none, too many, or one that is empty or longer than a name.
    pub fn names<B: AsRef<[u8]>>(
        mut self,
        prefixes: impl IntoIterator<Item = B>,
    ) -> Result<Self, BadRule> {
        let prefixes = prefixes.into_iter().map(|prefix| prefix.as_ref().to_vec());
        self.names = prefixes.collect();
        check_count("names", self.names.len())?;
        let lengths = self.names.iter().map(Vec::len);
        match lengths
            .into_iter()
            .find(|len| *len == 0 || *len > NAME_BYTES_MAX)
        {
            Some(bytes) => Err(BadRule::Name { bytes }),
            None => Ok(self),
        }
    }

    /// Limits the rule to resources of these types only.
    ///
    /// # Errors
    /// [`BadRule`] where there are none or too many.
    pub fn types(mut self, types: impl IntoIterator<Item = TypeId>) -> Result<Self, BadRule> {
        self.types = types.into_iter().collect();
        check_count("types", self.types.len())?;
        Ok(self)
    }

    fn is_about(&self, identity: &Identity, target: Target<'_>) -> bool {
        let covers = match target {
            Target::Node => self.names.is_empty() && self.types.is_empty(),
            Target::Resource(type_id, key) => {
                let is_named = |prefix: &Vec<u8>| key.as_bytes().starts_with(prefix);
                (self.types.is_empty() || self.types.contains(&type_id))
                    && (self.names.is_empty() || self.names.iter().any(is_named))
            }
        };
        covers && self.who.iter().any(|who| who.matches(identity.as_str()))
    }

    fn allows(&self, identity: &Identity, asked: Action, target: Target<'_>) -> bool {
        self.what.iter().any(|what| what.gives(asked)) && self.is_about(identity, target)
    }

    fn denies(&self, identity: &Identity, asked: Action, target: Target<'_>) -> bool {
        self.what.iter().any(|what| what.takes(asked)) && self.is_about(identity, target)
    }

    /// Returns whether, as a deny rule, it leaves nothing of what `allow` allows.
    fn takes_all_of(&self, allow: &Self) -> bool {
        let who = allow
            .who
            .iter()
            .all(|who| self.who.iter().any(|own| own.covers(who)));
        let starts = |name: &Vec<u8>| self.names.iter().any(|own| name.starts_with(own));
        let names =
            self.names.is_empty() || (!allow.names.is_empty() && allow.names.iter().all(starts));
        let has = |type_id| self.types.contains(type_id);
        let types =
            self.types.is_empty() || (!allow.types.is_empty() && allow.types.iter().all(has));
        // What `Write` gives beside itself goes with it only if reading is denied.
        let given = allow.what.iter().flat_map(|what| match what {
            Action::Write => [Action::Write, Action::Read],
            other => [*other, *other],
        });
        let mut given = given;
        let what = given.all(|given| self.what.iter().any(|own| own.takes(given)));
        who && names && types && what
    }
}

fn check_count(key: &'static str, count: usize) -> Result<(), BadRule> {
    match count {
        0 => Err(BadRule::Empty { key }),
        1..=ENTRIES_MAX => Ok(()),
        _ => Err(BadRule::TooMany { key }),
    }
}

/// A rule that cannot be one.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadRule {
    /// A list with nothing in it would match nothing.
    #[error("`{key}` is empty: name something, or leave the rule out")]
    Empty {
        /// The key without a value.
        key: &'static str,
    },
    /// A list that is too long.
    #[error("`{key}` has more than {ENTRIES_MAX} entries: make two rules of it")]
    TooMany {
        /// The key of the list.
        key: &'static str,
    },
    /// No identity, and no pattern of identities.
    #[error(
        "`{}` in `who` can match nobody: write an identity, or its start or end with one `*`, such as `spiffe://prod/*`",
        .text.escape_debug()
    )]
    Identity {
        /// The text that stood there.
        text: String,
    },
    /// A prefix that no name has, or every name.
    #[error(
        "a prefix in `names` has {bytes} bytes: write 1 to {NAME_BYTES_MAX}, or leave `names` out to mean every resource"
    )]
    Name {
        /// Its length.
        bytes: usize,
    },
}

/// The two lists. Cheap to ask, and not changed any more: whoever wants other rules makes others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    allow: Vec<Rule>,
    deny: Vec<Rule>,
    is_closed: bool,
}

impl Rules {
    /// No rules: everything is allowed to everybody whom the transport lets in.
    #[must_use]
    pub fn open() -> Self {
        Self::default()
    }

    /// Makes a set of allow and deny rules. If there are none at all, that is [`open`](Self::open).
    ///
    /// # Errors
    /// [`BadRules`] where there are too many, deny rules with nothing that is allowed, or an allow rule that allows nothing.
    pub fn new(allow: Vec<Rule>, deny: Vec<Rule>) -> Result<Self, BadRules> {
        let count = allow.len() + deny.len();
        if count > RULES_MAX {
            return Err(BadRules::TooMany { count });
        }
        if allow.is_empty() && !deny.is_empty() {
            return Err(BadRules::NothingAllowed);
        }
        for (index, rule) in allow.iter().enumerate() {
            let number = index + 1;
            if let Some(same) = allow[..index].iter().position(|other| other == rule) {
                return Err(BadRules::Twice {
                    number,
                    same: same + 1,
                });
            }
            if let Some(deny) = deny.iter().position(|deny| deny.takes_all_of(rule)) {
                return Err(BadRules::Unreachable {
                    number,
                    deny: deny + 1,
                });
            }
        }
        Ok(Self {
            is_closed: count > 0,
            allow,
            deny,
        })
    }

    /// Returns whether everything is allowed, because there are no rules.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        !self.is_closed
    }

    /// Checks whether `identity` may do `action` to `target`.
    ///
    /// # Errors
    /// [`Forbidden`], which says why not.
    pub fn check(
        &self,
        identity: &Identity,
        action: Action,
        target: Target<'_>,
    ) -> Result<(), Forbidden> {
        if self.is_open() {
            return Ok(());
        }
        let forbidden = |deny| Forbidden {
            identity: identity.clone(),
            action: Some(action),
            deny,
        };
        let denied = |rule: &Rule| rule.denies(identity, action, target);
        if let Some(index) = self.deny.iter().position(denied) {
            return Err(forbidden(Some(index + 1)));
        }
        let is_allowed = self
            .allow
            .iter()
            .any(|rule| rule.allows(identity, action, target));
        is_allowed.then_some(()).ok_or_else(|| forbidden(None))
    }

    /// Checks whether `identity` may do `action` to anything at all.
    ///
    /// # Errors
    /// [`Forbidden`] where no rule allows it for anything.
    pub fn check_any(&self, identity: &Identity, action: Action) -> Result<(), Forbidden> {
        let gives = |rule: &Rule| {
            rule.what.iter().any(|what| what.gives(action))
                && rule.who.iter().any(|who| who.matches(identity.as_str()))
        };
        if self.is_open() || self.allow.iter().any(gives) {
            return Ok(());
        }
        Err(Forbidden {
            identity: identity.clone(),
            action: Some(action),
            deny: None,
        })
    }

    /// Checks whether `identity` may perform `action` on at least one resource of a type.
    ///
    /// # Errors
    /// Returns [`Forbidden`] if no rule allows that, or if a rule denies it for all names.
    pub fn check_any_of_type(
        &self,
        identity: &Identity,
        action: Action,
        type_id: TypeId,
    ) -> Result<(), Forbidden> {
        let applies = |rule: &Rule| {
            (rule.types.is_empty() || rule.types.contains(&type_id))
                && rule.who.iter().any(|who| who.matches(identity.as_str()))
        };
        let gives = |rule: &Rule| applies(rule) && rule.what.iter().any(|what| what.gives(action));
        let deny = self.deny.iter().position(|rule| {
            applies(rule)
                && rule.names.is_empty()
                && rule.what.iter().any(|what| what.takes(action))
        });
        if self.is_open() || (deny.is_none() && self.allow.iter().any(gives)) {
            return Ok(());
        }
        Err(Forbidden {
            identity: identity.clone(),
            action: Some(action),
            deny: deny.map(|index| index + 1),
        })
    }

    /// The number of rules.
    #[must_use]
    pub fn len(&self) -> usize {
        self.allow.len() + self.deny.len()
    }

    /// Returns whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.is_open()
    }

    /// The amount of a resource that `identity` may have.
    #[must_use]
    pub fn allowance(&self, identity: &Identity, type_id: TypeId, key: &ResourceKey) -> Allowance {
        let target = Target::Resource(type_id, key);
        match self.check(identity, Action::Write, target) {
            Ok(()) => Allowance::Everything,
            Err(no_write) => match self.check(identity, Action::Read, target) {
                Ok(()) => Allowance::Shares(no_write),
                Err(no_read) => Allowance::Nothing(no_read),
            },
        }
    }

    /// Checks whether `identity` may come in at all: some rule allows it something.
    ///
    /// # Errors
    /// [`Forbidden`] where none does.
    pub fn admit(&self, identity: &Identity) -> Result<(), Forbidden> {
        let is_known = |rule: &Rule| rule.who.iter().any(|who| who.matches(identity.as_str()));
        if self.is_open() || self.allow.iter().any(is_known) {
            return Ok(());
        }
        Err(Forbidden {
            identity: identity.clone(),
            action: None,
            deny: None,
        })
    }
}

/// Rules that cannot be meant so.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadRules {
    /// More than a node takes.
    #[error(
        "there are {count} rules: {RULES_MAX} are allowed, so put several identities or names into one"
    )]
    TooMany {
        /// The number of rules.
        count: usize,
    },
    /// Deny rules only take away.
    #[error(
        "there are only [[deny]] rules, so nothing is allowed: add an [[allow]] rule, such as who = [\"*\"]"
    )]
    NothingAllowed,
    /// A rule that stands there twice.
    #[error("[[allow]] rule {number} is the same as rule {same}: leave one out")]
    Twice {
        /// The later.
        number: usize,
        /// The earlier.
        same: usize,
    },
    /// A rule of which nothing is left.
    #[error(
        "[[allow]] rule {number} allows nothing, because [[deny]] rule {deny} denies all of it: leave one out"
    )]
    Unreachable {
        /// The allow rule.
        number: usize,
        /// The deny rule.
        deny: usize,
    },
}

#[cfg(test)]
mod tests;
