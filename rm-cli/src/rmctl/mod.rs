//! `rmctl`, the command-line tool. Each command has a module of the same name.

pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod counter;
pub(crate) mod demo;
pub(crate) mod dlm;
pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod hold;
pub(crate) mod increment;
pub(crate) mod lock;
pub(crate) mod man;
pub(crate) mod objects;
pub(crate) mod op;
pub(crate) mod poller;
pub(crate) mod release;
pub(crate) mod schema;
pub(crate) mod top;
pub(crate) mod tree;
pub(crate) mod txn;
pub(crate) mod wait;
pub(crate) mod watch;
