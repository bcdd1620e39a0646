//! The names of homes, objects, transactions and attempts.

use core::fmt;
use core::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

/// The most bytes of a key.
pub const KEY_BYTES_MAX: usize = 255;

/// The version of an object: that of the transaction that changed it last. It only grows, also over a deletion. 0: there is no
/// such object.
pub type Version = u64;

/// The identity of a home: a random number, drawn when its data directory is made. A node that comes back with an empty disk is
/// another home.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(clippy::exhaustive_structs, reason = "it is a number")]
pub struct HomeId(pub u128);

/// The identity of a transaction, which its client chooses: so a client can ask what became of it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct TransactionId {
    /// Later ones of a client have larger stamps. What a home has forgotten it knows by them.
    pub stamp: u64,
    /// A random number of the client.
    pub client: u64,
}

/// The number of an attempt to carry out a transaction, among all of its coordinator.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct Attempt {
    /// The run of the coordinator: it rises with each start.
    pub run: u64,
    /// The number in that run.
    pub number: u64,
}

/// The share of one transaction at a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(clippy::exhaustive_structs, reason = "it is a name")]
pub struct PartId {
    /// The home that coordinates the transaction.
    pub coordinator: HomeId,
    /// The transaction.
    pub transaction: TransactionId,
}

/// The name of an object at its home: 1 to [`KEY_BYTES_MAX`] bytes.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key(Arc<[u8]>);

/// The error of a key that is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a key has 1 to {KEY_BYTES_MAX} bytes, and this one has {bytes}")]
#[non_exhaustive]
pub struct BadKey {
    /// The number of bytes that it has.
    pub bytes: usize,
}

/// The error of a text that is no identity of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a transaction's identity has 32 hexadecimal digits, as 'rmctl txn ls' prints it")]
#[non_exhaustive]
pub struct BadId;

impl Key {
    /// The key of these bytes.
    ///
    /// # Errors
    /// Where they are none, or too many.
    pub fn new(bytes: &[u8]) -> Result<Self, BadKey> {
        if (1..=KEY_BYTES_MAX).contains(&bytes.len()) {
            Ok(Self(bytes.into()))
        } else {
            let bytes = bytes.len();
            Err(BadKey { bytes })
        }
    }

    /// The key's bytes.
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
        write!(f, "{self}")
    }
}

impl fmt::Display for HomeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for HomeId {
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
    fn the_identity_of_a_transaction_is_read_as_it_is_printed() {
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
