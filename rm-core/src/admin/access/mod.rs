//! Access control: identities and the rules that apply to them.
//!
//! An [`Identity`] is what the transport has verified about a connection's peer. [`Rules`] define
//! which operations ([`Action`]) an identity may perform on which resources ([`Target`]). Both are
//! plain data. The creditor side of a session enforces the rules.
//!
//! ```
//! # mod rm_net { pub use rm_core as framework; }
//! use rm_net::framework::access::{Action, Identity, Rule, Rules, Target};
//! use rm_net::framework::id::{ResourceKey, TypeId};
//!
//! let web = Rule::new(["spiffe://prod/web-*"], [Action::Write])?.names(["volumes/"])?;
//! let guest = Rule::new(["*"], [Action::Read, Action::Inspect])?;
//! let secret = Rule::new(["anonymous"], Action::ALL)?.names(["volumes/secret"])?;
//! let rules = Rules::new(vec![web, guest], vec![secret])?;
//!
//! let (anonymous, key) = (Identity::anonymous(), ResourceKey::new(b"volumes/42")?);
//! let volume = Target::Resource(TypeId(1), &key);
//! assert!(rules.check(&anonymous, Action::Read, volume).is_ok());
//! let why_not = rules.check(&anonymous, Action::Write, volume).unwrap_err();
//! assert_eq!(why_not.to_string(), "no [[allow]] rule lets anonymous write");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod action;
mod decision;
mod identity;
mod names;
mod rules;

#[doc(hidden)]
pub use action::NeededRights;
pub use action::{Access, Action, Target};
pub(crate) use decision::RuleMatch;
pub use decision::{Allowance, Forbidden};
#[doc(hidden)]
pub use identity::can_match_unix_user;
pub use identity::{BadIdentity, IDENTITY_BYTES_MAX, Identity};
pub(crate) use names::PATH_ROOT;
#[doc(hidden)]
pub use names::{OBJECT_TYPE, PATH_TYPE, describe_evident_meanings};
pub use rules::{BadRule, BadRules, ENTRIES_MAX, RULES_MAX, Rule, Rules};
