//! High-water marks, which record the highest fencing token that an object server has seen for each
//! lock.

use rm_core::id::TypeId;
use rm_core::resource::ResourceType as _;
use rm_rwlock::RwLockType;
use rm_txn::{KEY_BYTES_MAX, Key};

use super::MARK;
use super::error::CommitError;
use super::fencing::Hold;
use super::wire::pb;
use super::wire::pb::request::Question;
use super::wire::pb::response::Answer;
use crate::Client;

/// The tag that follows the [`MARK`] prefix if the key contains a resource type ID. A key without
/// this tag belongs to a read-write lock.
const TYPED: &[u8] = b"\xff\0t";
/// Highest fencing token that an object server accepts. Real tokens would take thousands of years
/// to reach this value.
#[cfg(feature = "objects")]
pub(crate) const TOKEN_MAX: u64 = i64::MAX.cast_unsigned();

/// The highest fencing token that an object server has seen for one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mark {
    /// The ID of the lock's resource type.
    pub type_id: TypeId,
    /// The name of the lock.
    pub name: Vec<u8>,
    /// The highest token seen. The server refuses transactions that have a lower token.
    pub token: u64,
}

/// Returns the key under which the high-water mark of a lock is stored.
pub(super) fn key_of(type_id: TypeId, name: &[u8]) -> Result<Key, CommitError> {
    let mut key = MARK.to_vec();
    if type_id != RwLockType::ID || name.starts_with(TYPED) {
        key.extend(TYPED.iter().chain(&type_id.0.to_be_bytes()));
    }
    let max = KEY_BYTES_MAX - key.len();
    key.extend(name);
    let key = Key::new(&key).ok().filter(|_| !name.is_empty());
    key.ok_or_else(|| CommitError::Invalid {
        text: format!("the name of a lock that fences a transaction must have 1 to {max} bytes"),
    })
}

/// Returns the type and name of the lock if `key` is the key of a high-water mark.
pub(crate) fn lock_of(key: &[u8]) -> Option<(TypeId, &[u8])> {
    let rest = key.strip_prefix(MARK)?;
    let typed = rest.strip_prefix(TYPED).and_then(<[u8]>::split_first_chunk);
    Some(typed.map_or((RwLockType::ID, rest), |(type_id, name)| {
        (TypeId(u32::from_be_bytes(*type_id)), name)
    }))
}

impl Client {
    /// Returns the high-water marks at the object server `node`, for all locks that the caller may
    /// inspect.
    ///
    /// # Errors
    /// Fails if the server cannot be reached, or if the caller lacks the `inspect` right.
    pub async fn marks(&self, node: &str) -> Result<Vec<Mark>, CommitError> {
        let (objects, node) = (self.object_client(), node.to_owned());
        let listing = async move {
            let (mut marks, mut find) = (Vec::new(), pb::Find::default());
            loop {
                let query = Question::Marks(find.clone());
                let page = match objects.ask_one(&node, query).await? {
                    Answer::Values(page) => page.values,
                    Answer::Failure(failure) => return Err(CommitError::of(failure)),
                    _ => return Err(CommitError::unexpected_answer()),
                };
                match page.last() {
                    Some(last) if last.key > find.after => find.after = last.key.clone(),
                    _ => return Ok(marks),
                }
                marks.extend(page.iter().filter_map(|seen| {
                    let (type_id, name) = lock_of(&seen.key)?;
                    let (name, token) = (name.to_vec(), seen.version);
                    Some(Mark {
                        type_id,
                        name,
                        token,
                    })
                }));
            }
        };
        let listed = self.executor().run(listing).await;
        listed.unwrap_or_else(|error| Err(CommitError::not_run(self.executor(), &error)))
    }

    /// Deletes a lock's high-water mark at the object server `node`, which logs `reason`.
    ///
    /// Use this if the high-water mark exceeds the tokens of the lock's legitimate holders, for
    /// example after the lock service was replaced.
    ///
    /// # Errors
    /// Fails in the same cases as a transaction. The caller needs the `operate` right, and the
    /// `write` right for the lock.
    pub async fn reset_mark(
        &self,
        node: &str,
        type_id: TypeId,
        name: impl AsRef<[u8]>,
        reason: &str,
    ) -> Result<(), CommitError> {
        let key = key_of(type_id, name.as_ref())?;
        let reset = self.transaction().delete_mark(node, key).label(reason);
        reset.await.map(drop)
    }

    /// Raises the high-water marks at the object servers `nodes` to the fencing tokens in `holds`,
    /// without changing any object.
    ///
    /// Afterward, those servers refuse transactions from all earlier holders. This includes
    /// transactions that are not checked with the lock service.
    ///
    /// # Errors
    /// Fails in the same cases as a transaction that is fenced by `holds`.
    pub async fn raise_marks(
        &self,
        holds: impl IntoIterator<Item = Hold>,
        nodes: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), CommitError> {
        let mut raise = self.transaction().label("raise marks");
        for node in nodes {
            raise = raise.fence_at(node.as_ref());
        }
        let mut holds = holds.into_iter().filter(Hold::has_mark).peekable();
        if holds.peek().is_none() {
            let text =
                "no RW lock or six-mode lock was given, and other locks have no marks".into();
            return Err(CommitError::Invalid { text });
        }
        let raise = holds.fold(raise, super::ObjectTransaction::under_hold);
        raise.await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_mark_identifies_its_lock() {
        let disguised = [TYPED, &[0, 0, 0, 9], b"v"].concat();
        for lock in [
            (RwLockType::ID, &b"v"[..]),
            (TypeId(9), b"v"),
            (RwLockType::ID, &disguised),
        ] {
            let key = key_of(lock.0, lock.1).expect("a short name");
            assert_eq!(lock_of(key.as_bytes()), Some(lock));
        }
    }

    #[test]
    fn the_mark_of_an_rw_lock_keeps_its_released_key() {
        let key = key_of(RwLockType::ID, b"v").expect("a short name");
        assert_eq!(key.as_bytes(), b"\0lock/v");
    }
}
