//! A node's access rules, which define what each identity may do with each resource.
//!
//! Access rules form two lists. An action is allowed if it matches an *allow* rule and no *deny*
//! rule. Everything else is forbidden. The order of the rules does not matter, so rule files can be
//! concatenated. Adding a deny rule can only remove permissions, and adding an allow rule can only
//! add permissions.
//!
//! If there are no rules, every peer that the transport accepts may do everything
//! ([`Rules::open`]).
//!
//! A rule that lists names or types applies only to resources. A rule with neither applies to all
//! resources and to the node itself.
//!
//! Every check is answered by `Rules::decide`. A check for "any resource" puts the scope of each
//! allow rule to that function. A path lock needs decisions about several names: see `paths`.
//!
//! Rules restrict only the requests made *to this node*. They do not restrict what a debtor does
//! with its credit, and any debtor may lend the credit to other nodes. A relay therefore needs its
//! own rules for its debtors, and it appears as a single identity to its creditor.

use thiserror::Error;

use super::action::{Action, Target};
use super::decision::{Allowance, Forbidden};
use super::identity::{Identity, UNIX, can_match_unix_user, is_unprintable};
use super::names::{NamePattern, evident_meanings};
use crate::id::{NAME_BYTES_MAX, ResourceKey, TypeId};

mod paths;

/// Maximum number of rules per node. Each check scans all rules.
pub const RULES_MAX: usize = 1_024;

/// Maximum number of identities, names or types in one rule.
pub const ENTRIES_MAX: usize = 256;

/// A pattern that matches identities exactly, by prefix or by suffix.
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

    /// Returns the pattern as written, if it refers to local users but cannot match any.
    fn as_impossible(&self) -> Option<String> {
        let written = match self {
            Self::Exact(text) => text.clone(),
            Self::StartsWith(start) => format!("{start}*"),
            Self::EndsWith(_) => return None,
        };
        (written.starts_with(UNIX) && !can_match_unix_user(&written)).then_some(written)
    }

    /// Returns `true` if this pattern matches every identity that `other` matches.
    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (_, Self::Exact(text)) => self.matches(text),
            (Self::StartsWith(_), Self::StartsWith(text)) => self.matches(text),
            (Self::EndsWith(_), Self::EndsWith(text)) => self.matches(text),
            _ => self.text().is_empty() && !matches!(self, Self::Exact(_)),
        }
    }
}

/// The targets that a decision concerns.
#[derive(Clone, Copy, Debug)]
enum RuleScope<'a> {
    One(Target<'a>),
    /// The resources whose names start with a prefix, of one type or of all types. A rule applies
    /// only if it covers all of them.
    Prefix(Option<TypeId>, &'a [u8]),
}

/// An allow rule or a deny rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    who: Vec<Pattern>,
    /// Resource name prefixes. An empty list matches any name.
    names: Vec<Vec<u8>>,
    /// The evident meanings of `names`. Only the deny rules of a rule set have any.
    meanings: Vec<NamePattern>,
    /// Resource types. An empty list matches any type.
    types: Vec<TypeId>,
    what: Vec<Action>,
}

impl Rule {
    /// Creates a rule that applies to all resources of all types and to the node itself.
    ///
    /// An identity with a leading `*` matches by suffix, and an identity with a trailing `*`
    /// matches by prefix. A single `*` matches every identity.
    ///
    /// # Errors
    ///
    /// Returns [`BadRule`] if `who` or `what` is empty, if `who` has too many entries, or if an
    /// identity pattern is invalid.
    pub fn new<S: AsRef<str>>(
        who: impl IntoIterator<Item = S>,
        what: impl IntoIterator<Item = Action>,
    ) -> Result<Self, BadRule> {
        let pattern = |text: S| {
            let text = text.as_ref();
            let bad = || BadRule::Identity { text: text.into() };
            Pattern::parse(text).ok_or_else(bad)
        };
        let who: Vec<_> = who.into_iter().map(pattern).collect::<Result<_, _>>()?;
        let what = what.into_iter().collect::<Vec<_>>();
        check_count("who", who.len())?;
        if what.is_empty() {
            return Err(BadRule::Empty { key: "what" });
        }
        Ok(Self {
            who,
            names: Vec::new(),
            meanings: Vec::new(),
            types: Vec::new(),
            what,
        })
    }

    /// Limits the rule to resources whose names start with one of `prefixes`.
    ///
    /// Prefixes are literal. If a prefix has one other evident meaning, as `live/*` and `"live/ "`
    /// do, a deny rule covers that meaning too. An allow rule never does.
    ///
    /// # Errors
    ///
    /// Returns [`BadRule`] if there are no prefixes or too many, or if a prefix is empty or exceeds
    /// the maximum name length.
    pub fn names<B: AsRef<[u8]>>(
        mut self,
        prefixes: impl IntoIterator<Item = B>,
    ) -> Result<Self, BadRule> {
        let prefixes = prefixes.into_iter().map(|prefix| prefix.as_ref().to_vec());
        self.names = prefixes.collect();
        check_count("names", self.names.len())?;
        let mut lengths = self.names.iter().map(Vec::len);
        match lengths.find(|len| *len == 0 || *len > NAME_BYTES_MAX) {
            Some(bytes) => Err(BadRule::Name { bytes }),
            None => Ok(self),
        }
    }

    /// Limits the rule to resources of the given types.
    ///
    /// # Errors
    ///
    /// Returns [`BadRule`] if there are no types or too many.
    pub fn types(mut self, types: impl IntoIterator<Item = TypeId>) -> Result<Self, BadRule> {
        self.types = types.into_iter().collect();
        check_count("types", self.types.len())?;
        Ok(self)
    }

    fn covers(&self, scope: RuleScope<'_>) -> bool {
        let has_type = |type_id: Option<TypeId>| {
            self.types.is_empty() || type_id.is_some_and(|id| self.types.contains(&id))
        };
        let has_prefix = |name: &[u8]| {
            self.names.is_empty() || self.names.iter().any(|own| name.starts_with(own))
        };
        let mut meanings = self.meanings.iter();
        match scope {
            RuleScope::One(Target::Node) => self.names.is_empty() && self.types.is_empty(),
            RuleScope::One(Target::Resource(type_id, key)) => {
                let name = key.as_bytes();
                has_type(Some(type_id))
                    && (has_prefix(name) || meanings.any(|it| it.matches(type_id, name)))
            }
            RuleScope::Prefix(type_id, prefix) => {
                has_type(type_id)
                    && (has_prefix(prefix) || meanings.any(|it| it.covers(type_id, prefix)))
            }
        }
    }

    /// Returns the sets of resources that the rule lists, limited to the type `only` if it is given.
    fn scopes(&self, only: Option<TypeId>) -> impl Iterator<Item = RuleScope<'_>> {
        let listed = self.types.iter().copied().map(Some);
        let listed = listed.filter(move |id| only.is_none() || *id == only);
        let types = listed.chain(self.types.is_empty().then_some(only));
        types.flat_map(|type_id| {
            let prefixes = self.names.iter().map(Vec::as_slice);
            let prefixes = prefixes.chain(self.names.is_empty().then_some(&[][..]));
            prefixes.map(move |prefix| RuleScope::Prefix(type_id, prefix))
        })
    }

    fn is_for(&self, identity: &Identity) -> bool {
        self.who.iter().any(|who| who.matches(identity.as_str()))
    }

    fn gives(&self, identity: &Identity, asked: Action) -> bool {
        self.what.iter().any(|what| what.gives(asked)) && self.is_for(identity)
    }

    fn takes(&self, identity: &Identity, asked: Action) -> bool {
        self.what.iter().any(|what| what.takes(asked)) && self.is_for(identity)
    }

    /// Returns `true` if this rule, used as a deny rule, denies everything that `allow` allows.
    fn denies_all_of(&self, allow: &Self) -> bool {
        let is_covered = |who| self.who.iter().any(|own| own.covers(who));
        let who = allow.who.iter().all(is_covered);
        let starts = |name: &Vec<u8>| self.names.iter().any(|own| name.starts_with(own));
        let names =
            self.names.is_empty() || (!allow.names.is_empty() && allow.names.iter().all(starts));
        let has = |type_id| self.types.contains(type_id);
        let types =
            self.types.is_empty() || (!allow.types.is_empty() && allow.types.iter().all(has));
        // Allowing `Write` also allows `Read`, which remains allowed unless reads are denied.
        let mut given = allow.what.iter().flat_map(|what| match what {
            Action::Write => [Action::Write, Action::Read],
            other => [*other, *other],
        });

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

/// The reason why a rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadRule {
    /// A list is empty, so the rule would match nothing.
    #[error("`{key}` is empty: add an entry, or remove the rule")]
    Empty {
        /// The name of the rule's empty list, such as `who`.
        key: &'static str,
    },
    /// A list is too long.
    #[error("`{key}` has more than {ENTRIES_MAX} entries: split the rule in two")]
    TooMany {
        /// The name of the rule's overlong list, such as `who`.
        key: &'static str,
    },
    /// An entry in `who` is neither an identity nor a valid pattern.
    #[error(
        "`{}` in `who` cannot match any identity: write an identity, or a prefix or suffix \
         with one `*`, such as `spiffe://prod/*`",
        .text.escape_debug()
    )]
    Identity {
        /// The invalid entry.
        text: String,
    },
    /// A name prefix is empty or exceeds the maximum name length.
    #[error(
        "a prefix in `names` has {bytes} bytes: use 1 to {NAME_BYTES_MAX}, or omit `names` \
         to match every resource"
    )]
    Name {
        /// The length of the prefix in bytes.
        bytes: usize,
    },
}

/// An immutable set of allow and deny rules. Checks are cheap. To change the rules, create a new
/// set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    allow: Vec<Rule>,
    deny: Vec<Rule>,
    is_closed: bool,
}

impl Rules {
    /// Creates an empty rule set, which allows everything to every peer that the transport accepts.
    #[must_use]
    pub fn open() -> Self {
        Self::default()
    }

    /// Creates a set of allow and deny rules. If both lists are empty, the result is the same as
    /// [`open`](Self::open).
    ///
    /// # Errors
    ///
    /// Returns [`BadRules`] if there are too many rules, if there are only deny rules, if an
    /// allow rule is a duplicate or is entirely overridden by a deny rule, or if a deny rule names
    /// a local user in another form than `unix:uid=N`.
    pub fn new(allow: Vec<Rule>, mut deny: Vec<Rule>) -> Result<Self, BadRules> {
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
                let same = same + 1;
                return Err(BadRules::Twice { number, same });
            }
            if let Some(deny) = deny.iter().position(|deny| deny.denies_all_of(rule)) {
                let deny = deny + 1;
                return Err(BadRules::Unreachable { number, deny });
            }
        }
        // `denies_all_of` ignores these meanings, so they never make a rule set invalid.
        for (index, rule) in deny.iter_mut().enumerate() {
            if let Some(text) = rule.who.iter().find_map(Pattern::as_impossible) {
                let number = index + 1;
                return Err(BadRules::NoSuchUser { number, text });
            }
            let meanings_of = |name: &Vec<u8>| evident_meanings(name, &rule.types);
            rule.meanings = rule.names.iter().flat_map(meanings_of).collect();
        }
        Ok(Self {
            is_closed: count > 0,
            allow,
            deny,
        })
    }

    /// Returns `true` if there are no rules, so everything is allowed.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        !self.is_closed
    }

    /// Checks whether `identity` may perform `action` on `target`. Reading, writing or revoking a
    /// path lock needs the permission for all paths below it too.
    ///
    /// # Errors
    ///
    /// Returns [`Forbidden`] if a deny rule matches or no allow rule matches.
    pub fn check(
        &self,
        identity: &Identity,
        action: Action,
        target: Target<'_>,
    ) -> Result<(), Forbidden> {
        match target {
            Target::Resource(type_id, key) if action != Action::Inspect => {
                self.check_covered(identity, action, type_id, key)
            }
            _ => self.decide(identity, action, RuleScope::One(target)),
        }
    }

    /// Checks whether `identity` may perform `action` on at least one target.
    ///
    /// # Errors
    ///
    /// Returns [`Forbidden`] if no rule allows the action, or if deny rules override all that do.
    pub fn check_any(&self, identity: &Identity, action: Action) -> Result<(), Forbidden> {
        let on_node = || self.check(identity, action, Target::Node);
        let on_resource = || self.check_any_resource(identity, action);
        match action {
            Action::Read | Action::Write => on_resource(),
            Action::Inspect | Action::Operate => {
                on_resource().or_else(|why| on_node().or(Err(why)))
            }
            Action::Member => on_node(),
        }
    }

    /// Checks whether `identity` may perform `action` on at least one resource.
    ///
    /// # Errors
    ///
    /// Returns [`Forbidden`] if no rule allows the action, or if deny rules override all that do.
    pub fn check_any_resource(&self, identity: &Identity, action: Action) -> Result<(), Forbidden> {
        self.decide_any(identity, action, None)
    }

    /// Checks whether `identity` may perform `action` on at least one resource of a type.
    ///
    /// # Errors
    ///
    /// Returns [`Forbidden`] if no rule allows the action, or if deny rules override all that do.
    pub fn check_any_of_type(
        &self,
        identity: &Identity,
        action: Action,
        type_id: TypeId,
    ) -> Result<(), Forbidden> {
        self.decide_any(identity, action, Some(type_id))
    }

    /// Evaluates the rules.
    fn decide(
        &self,
        identity: &Identity,
        action: Action,
        scope: RuleScope<'_>,
    ) -> Result<(), Forbidden> {
        let denies = |rule: &Rule| rule.covers(scope) && rule.takes(identity, action);
        let allows = |rule: &Rule| rule.covers(scope) && rule.gives(identity, action);
        let deny = self.deny.iter().position(denies);
        if self.is_open() || (deny.is_none() && self.allow.iter().any(allows)) {
            return Ok(());
        }
        Err(Forbidden {
            identity: identity.clone(),
            action: Some(action),
            deny: deny.map(|index| index + 1),
        })
    }

    /// Looks for a set of resources that an allow rule lists and that no deny rule covers.
    fn decide_any(
        &self,
        identity: &Identity,
        action: Action,
        only: Option<TypeId>,
    ) -> Result<(), Forbidden> {
        let giving = self.rules_giving(identity, action);
        let listed = giving.flat_map(|rule| rule.scopes(only));
        let scopes = [RuleScope::Prefix(only, &[])].into_iter().chain(listed);
        any_allowed(scopes.map(|scope| self.decide(identity, action, scope)))
    }

    /// Returns the allow rules that let `identity` perform `action` on some target.
    fn rules_giving(&self, identity: &Identity, action: Action) -> impl Iterator<Item = &Rule> {
        let allow = self.allow.iter();
        allow.filter(move |rule| rule.gives(identity, action))
    }

    /// Returns the number of rules.
    #[must_use]
    pub fn len(&self) -> usize {
        self.allow.len() + self.deny.len()
    }

    /// Returns `true` if there are no rules.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.is_open()
    }

    /// Returns how much of a resource `identity` may borrow.
    #[must_use]
    pub fn allowance(&self, identity: &Identity, type_id: TypeId, key: &ResourceKey) -> Allowance {
        let target = Target::Resource(type_id, key);
        Allowance::of(|action| self.check(identity, action, target))
    }

    /// Checks whether `identity` may connect, which requires at least one permission.
    ///
    /// # Errors
    ///
    /// Returns [`Forbidden`] if the identity may perform no action on any target.
    pub fn admit(&self, identity: &Identity) -> Result<(), Forbidden> {
        let checks = Action::ALL
            .into_iter()
            .map(|action| self.check_any(identity, action));
        any_allowed(checks).map_err(|why| Forbidden {
            action: None,
            ..why
        })
    }
}

/// Succeeds at the first decision that allows. Otherwise returns the first refusal that names a
/// deny rule, or else the last refusal. There must be at least one decision.
fn any_allowed(decisions: impl Iterator<Item = Result<(), Forbidden>>) -> Result<(), Forbidden> {
    let mut refusal: Option<Forbidden> = None;
    for decision in decisions {
        let Err(why) = decision else {
            return Ok(());
        };
        refusal = refusal.filter(|first| first.deny.is_some()).or(Some(why));
    }
    Err(refusal.expect("every caller passes at least one decision"))
}

/// The reason why a rule set is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadRules {
    /// There are more rules than a node supports.
    #[error(
        "there are {count} rules, but the limit is {RULES_MAX}: combine several identities \
         or names in one rule"
    )]
    TooMany {
        /// The number of rules.
        count: usize,
    },
    /// There are only deny rules, so nothing would be allowed.
    #[error(
        "there are only [[deny]] rules, so nothing is allowed: add an [[allow]] rule, such as who = [\"*\"]"
    )]
    NothingAllowed,
    /// An allow rule appears twice.
    #[error("[[allow]] rule {number} is the same as rule {same}: remove one of them")]
    Twice {
        /// The 1-based number of the later rule.
        number: usize,
        /// The 1-based number of the earlier rule.
        same: usize,
    },
    /// A deny rule overrides an entire allow rule.
    #[error(
        "[[allow]] rule {number} allows nothing, because [[deny]] rule {deny} denies all of \
         it: remove one of them"
    )]
    Unreachable {
        /// The 1-based number of the allow rule.
        number: usize,
        /// The 1-based number of the deny rule.
        deny: usize,
    },
    /// An entry in the `who` list of a deny rule cannot match any local user.
    #[error("{text:?} in [[deny]] rule {number} cannot match any user: write unix:uid=N")]
    NoSuchUser {
        /// The 1-based number of the deny rule.
        number: usize,
        /// The entry.
        text: String,
    },
}

#[cfg(test)]
mod tests;
