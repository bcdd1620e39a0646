//! Objects that nodes keep on disk, and transactions that change them: all or nothing, also at several nodes, whatever dies on the
//! way.
//!
//! An object is called `NODE:KEY`. It lives at that node, its *home*, which is an `rmd --objects` or a node with
//! [`NodeBuilder::objects`](crate::NodeBuilder::objects).

use core::fmt;
use core::str::FromStr;
use std::sync::Arc;

use rm_txn::{BadKey, KEY_BYTES_MAX, Key};
use thiserror::Error;

pub use rm_txn::{TransactionId, Version};

pub(crate) mod admin;
mod client;
mod connection;
mod error;
mod fencing;
mod marks;
pub mod operation;
#[doc(hidden)]
pub mod raw;
mod send_queue;
#[cfg(feature = "objects")]
pub(crate) mod server;
mod snapshot;
mod transaction;
#[cfg_attr(
    not(feature = "objects"),
    expect(dead_code, reason = "half of it is what homes say")
)]
pub(crate) mod wire;

pub use self::admin::Fate;
pub(crate) use self::client::ObjectClient;
pub use self::error::CommitError;
pub use self::fencing::Hold;
pub use self::marks::Mark;
#[cfg(feature = "objects")]
pub use self::server::{Change, Participant, Rejected};
pub use self::snapshot::Snapshot;
pub use self::transaction::{Committed, Transaction};

/// What the keys of locks' marks begin with. Clients can name no such object.
pub(crate) const MARK: &[u8] = b"\0lock/";

/// The name of an object: that of its home, a colon, and its key there. Of both together at most 255 bytes.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Object {
    node: Arc<str>,
    key: Key,
}

/// The error of a text that names no object.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadObject {
    /// There is no colon in it, or nothing before it.
    #[error("'{text}' names no object: say NODE:KEY, such as n1:accounts/ann")]
    NoNode {
        /// The text.
        text: String,
    },
    /// It is the mark of a lock, which only transactions under that lock change.
    #[error("an object's key cannot begin with a byte of 0 and 'lock/'")]
    Mark,
    /// The part behind the colon is no key.
    #[error(transparent)]
    BadKey(#[from] BadKey),
}

/// An object as a read found it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Seen {
    /// The object.
    pub object: Object,
    /// Its version, for [`Transaction::expect`]; 0: there is no such object.
    pub version: Version,
    /// Its value.
    pub value: Option<Vec<u8>>,
}

impl Object {
    /// The object of that key at that node.
    ///
    /// # Errors
    /// Where the node has no name, or the key is empty, or both are too long together.
    pub fn new(node: &str, key: &[u8]) -> Result<Self, BadObject> {
        if node.is_empty() || node.contains(':') {
            let text = format!("{node}:{}", String::from_utf8_lossy(key));
            return Err(BadObject::NoNode { text });
        }
        let bytes = node.len() + 1 + key.len();
        if bytes > KEY_BYTES_MAX {
            // The limit is for both, and what is left for the key is said.
            return Err(Key::new(&vec![0; bytes]).map(|_| ()).unwrap_err().into());
        }
        if key.starts_with(MARK) {
            return Err(BadObject::Mark);
        }
        let (node, key) = (node.into(), Key::new(key)?);
        Ok(Self { node, key })
    }

    /// The name of its home.
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node
    }

    /// The object's key at its home.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        self.key.as_bytes()
    }
}

impl FromStr for Object {
    type Err = BadObject;

    fn from_str(text: &str) -> Result<Self, BadObject> {
        match text.split_once(':') {
            Some((node, key)) => Self::new(node, key.as_bytes()),
            None => Err(BadObject::NoNode { text: text.into() }),
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.node, self.key)
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
