//! Identifiers of object servers, objects, transactions and attempts.

#![expect(clippy::exhaustive_structs, reason = "the wire format has each field")]

use core::fmt;
use core::str::FromStr;
use std::sync::Arc;

use rm_process::escape_name;
use thiserror::Error;

/// Maximum length of a key in bytes.
pub const KEY_BYTES_MAX: usize = 255;

/// The version of an object. It equals the version of the last transaction that changed the object.
///
/// Versions only increase, even if an object is deleted and created again. Version 0 means that the
/// object does not exist.
pub type Version = u64;

/// The identity of an object server. It is a random number that is chosen when the data directory
/// is created, so a node that restarts with an empty disk has a new identity.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ServerId(pub u128);

/// The ID of an object transaction. The client chooses the ID, so that it can query the outcome
/// later.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TransactionId {
    /// A timestamp that increases with each transaction of a client. Servers use it to recognize
    /// transactions whose outcomes they have discarded.
    pub stamp: u64,
    /// A random number that identifies the client.
    pub client: u64,
}

/// Identifies one attempt to commit a transaction. The ID is unique among all attempts made by the
/// same coordinator.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Attempt {
    /// The coordinator's incarnation number, which increases each time the coordinator starts.
    pub run: u64,
    /// The attempt's sequence number, counted since the coordinator last started.
    pub number: u64,
}

/// Identifies the part of a transaction that one participant executes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartId {
    /// The transaction coordinator.
    pub coordinator: ServerId,
    /// The ID of the transaction.
    pub transaction: TransactionId,
}

/// The key of an object at its object server. A key has 1 to [`KEY_BYTES_MAX`] bytes.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key(Arc<[u8]>);

/// The error returned for a key that is empty or too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a key has 1 to {KEY_BYTES_MAX} bytes, but this one has {bytes}")]
#[non_exhaustive]
pub struct BadKey {
    /// The length of the invalid key in bytes.
    pub bytes: usize,
}

/// The error returned when a string cannot be parsed as a transaction ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a transaction ID must have 32 hexadecimal digits, as printed by 'rmctl txn ls'")]
#[non_exhaustive]
pub struct BadId;

impl Key {
    /// Creates a key from `bytes`.
    ///
    /// # Errors
    ///
    /// Fails if `bytes` is empty or longer than [`KEY_BYTES_MAX`].
    pub fn new(bytes: &[u8]) -> Result<Self, BadKey> {
        if (1..=KEY_BYTES_MAX).contains(&bytes.len()) {
            Ok(Self(bytes.into()))
        } else {
            let bytes = bytes.len();
            Err(BadKey { bytes })
        }
    }

    /// Returns the key as a byte slice.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        String::from_utf8_lossy(&self.0).fmt(f)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape_name(&self.0))
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "H{:x}", self.0)
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.stamp, self.client)
    }
}

impl fmt::Debug for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{:x}.{:x}", self.stamp, self.client)
    }
}

impl FromStr for TransactionId {
    type Err = BadId;

    fn from_str(text: &str) -> Result<Self, BadId> {
        let is_digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok().filter(|_| is_digits);
        let number = number.ok_or(BadId)?;
        Ok(Self {
            stamp: (number >> 64) as u64,
            client: number as u64,
        })
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.run, self.number)
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_id_round_trips_through_text() {
        let id = TransactionId {
            stamp: 0xf000_0000_0000_0001,
            client: 7,
        };
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(
            "+0000000000000000000000000000007".parse::<TransactionId>(),
            Err(BadId)
        );
        assert_eq!("7".parse::<TransactionId>(), Err(BadId));
    }

    #[test]
    fn a_key_is_neither_empty_nor_too_long() {
        assert!(Key::new(b"").is_err());
        assert!(Key::new(&[0; KEY_BYTES_MAX]).is_ok());
        assert!(Key::new(&[0; KEY_BYTES_MAX + 1]).is_err());
    }
}
