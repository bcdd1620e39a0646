//! Runs the standard suite on a journal that allows concurrent appenders or concurrent readers, but
//! not both.

use rm_loom::subject::Subject;
use rm_types::Units;

#[path = "../../../rm-net/examples/journal/mod.rs"]
mod example;

use example::{APPEND, Journal, READ};

rm_loom::models! { mod pages for resource Pages }

/// A journal with three users.
#[derive(Clone, Copy, Debug)]
struct Pages;

/// The journal's access modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    Append,
    Read,
    Cut,
}

impl Subject for Pages {
    type Type = Journal;
    type Mode = Use;

    const MODES: &'static [Use] = &[Use::Append, Use::Read, Use::Cut];

    fn resource_type() -> Journal {
        Journal { users: 3 }
    }

    fn level(mode: Use, _: &Units) -> <Journal as rm_core::resource::ResourceType>::Level {
        match mode {
            Use::Append => APPEND,
            Use::Read => READ,
            Use::Cut => Self::resource_type().cut(),
        }
    }
}
