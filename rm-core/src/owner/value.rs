//! An owner's knowledge of the value of its resource, and whom it believes.
//!
//! A value keeps to one part of the credit, the *pen*: all of the capital, unless the type names less
//! ([`ResourceType::written_with`]). Only who holds the whole pen writes, so while anybody has any of it, nobody else
//! writes; therefore:
//!
//! * who has some of the pen has the value of its time, and who has none forgets it, but for the root;
//! * every grant brings it: the debtor may have sent back all it had in the meantime, and forgotten it;
//! * only an owner that has borrowed the whole pen can know more than its creditor. It tells with its next return;
//! * a creditor believes only a debtor that had the whole pen: another one cannot have written.
//!
//! Where a loan of the whole pen is taken back from one who was lost, a write may be lost with it: what is known is
//! doubtful from then on. The same is true where nothing is known: there may have been a first write.
//!
//! A return that crosses a change of root is lost too. If the type
//! [protects its value](ResourceType::PROTECTS_VALUE), the debtor keeps a *receipt* of the value
//! that it returned, and sends it with its empty claim. The new root then has no reason for doubt.

use std::sync::Arc;

use super::Owner;
use crate::credit::Credit as _;
use crate::error::PeerMisbehaved;
use crate::id::{Note, Token};
use crate::message::{BLOCKER_VALUE_MAX, Blocker, BlockerKind};
use crate::resource::{Lending, ResourceType};
use crate::value::{READ_ONLY_LABEL, VALUE_BYTES_MAX, Value, ValueState, WriteError};

/// The value as known here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct KnownValue {
    pub(super) value: Option<Arc<Value>>,
    /// The creditor does not know it yet.
    pub(super) is_news: bool,
    /// `value` is only a receipt: the debtor has no credit, and has written nothing later.
    pub(super) is_receipt: bool,
}

impl<T: ResourceType> Owner<T> {
    /// The value as known here; `None`: none was written. Only who holds something may rely on it.
    pub const fn value(&self) -> Option<&Arc<Value>> {
        if T::PROTECTS_VALUE && self.known.is_receipt {
            return None;
        }
        self.known.value.as_ref()
    }

    /// Returns the value for a claim: the current value, or the receipt if no credit is left.
    pub(super) fn claimed_value(&self) -> Option<Arc<Value>> {
        let nothing_written = || self.known.is_receipt.then(|| Value::not_written().into());
        self.known.value.clone().or_else(nothing_written)
    }

    /// Tells a new debtor that its node has made no write that the root may have missed.
    pub(crate) const fn start_with_receipt(&mut self) {
        self.known.is_receipt = T::PROTECTS_VALUE;
    }

    /// Returns `true` if evicting this owner would lose the fact that a value may be out of date.
    pub(crate) fn leaves_doubt(&self) -> bool {
        if self.is_root() {
            return self.value().is_some_and(|value| value.is_doubtful());
        }
        T::PROTECTS_VALUE && !(self.known.is_receipt && self.known.value.is_none())
    }

    /// Returns `true` if a request with this note only reads the value.
    pub(crate) fn is_read_only(note: Option<&Arc<Note>>) -> bool {
        T::PROTECTS_VALUE && note.is_some_and(|note| note.label == READ_ONLY_LABEL)
    }

    /// Returns the answer to a read-only request, if the `free` credit excludes every writer.
    pub(super) fn answer_to_read(&self, free: &T::Credit) -> Option<Blocker> {
        let value = self.value().cloned();
        let value = value.unwrap_or_else(|| Arc::new(Value::not_written()));
        let can_answer =
            Self::may_read(free, &self.capital) && value.bytes.len() <= BLOCKER_VALUE_MAX;
        can_answer.then(|| Blocker {
            party: self.settings.party,
            kind: BlockerKind::Holder,
            note: Some(Arc::clone(&self.settings.unlabelled)),
            value: Some(value),
        })
    }

    /// The value as known here, for those who have nothing of the pen: *doubtful* where another node may have written since,
    /// since the whole pen may be there. `None`: none was written.
    pub fn known_value(&self) -> Option<Arc<Value>> {
        let mut lessees = self.debtors.lessees();
        let may_be_old = !Self::may_read(&self.borrowed, &self.capital)
            || lessees.any(|(_, debtor)| Self::may_write(&debtor.loan, &self.capital));
        match self.value() {
            Some(value) if may_be_old => Some(Arc::new(value.doubted())),
            None if may_be_old => Some(Arc::new(Value::unknown())),
            known => known.cloned(),
        }
    }

    /// The value as a hold leaves it to those whom it refuses: where others may read beside a writer, and it is one.
    pub(super) fn value_beside(&self, hold: &T::Credit) -> Option<Arc<Value>> {
        let has_readers_beside = T::written_with(&self.capital) != self.capital;
        if !has_readers_beside || !Self::may_write(hold, &self.capital) {
            return None;
        }
        let value = self.value().cloned();
        let value = value.unwrap_or_else(|| Arc::new(Value::not_written()));
        Some(value).filter(|value| value.bytes.len() <= BLOCKER_VALUE_MAX)
    }

    /// Writes the value, in the name of a hold of the whole pen. Sends nothing: it goes up when credit does.
    ///
    /// # Errors
    /// [`WriteError::NotExclusive`] and [`WriteError::TooLarge`]. Nothing changed.
    ///
    /// # Panics
    /// If the token holds nothing.
    pub fn write_value(&mut self, token: Token, bytes: &[u8]) -> Result<(), WriteError> {
        let hold = self.holds.get(token).expect("only a holder writes");
        if !Self::may_write(hold.asked(), &self.capital) {
            return Err(WriteError::NotExclusive);
        }
        let max = self.settings.value_bytes_max.min(VALUE_BYTES_MAX);
        if bytes.len() > max {
            let bytes = bytes.len();
            return Err(WriteError::TooLarge { bytes, max });
        }
        // Another member of its group may have written, with a larger token.
        let before = self.value().map_or(0, |value| value.version);
        let version = hold.fence.max(before);
        self.learn(Arc::new(Value {
            version,
            state: ValueState::Sure,
            bytes: bytes.into(),
        }));
        Ok(())
    }

    /// Makes the value doubtful, in the name of a hold of the whole pen: its holder cannot say what should stand there.
    ///
    /// # Errors
    /// [`WriteError::NotExclusive`]. Nothing changed.
    ///
    /// # Panics
    /// If the token holds nothing.
    pub fn doubt_value_by(&mut self, token: Token) -> Result<(), WriteError> {
        let hold = self.holds.get(token).expect("only a holder doubts");
        if !Self::may_write(hold.asked(), &self.capital) {
            return Err(WriteError::NotExclusive);
        }
        self.doubt_value();
        Ok(())
    }

    /// A write may have been lost: from now on the value is doubtful, until the next one.
    pub fn doubt_value(&mut self) {
        let known = self.value();
        let is_doubted = known.is_some_and(|value| value.is_doubtful());
        if !is_doubted && Self::may_write(&self.borrowed, &self.capital) {
            let doubted = known.map_or_else(Value::unknown, |value| value.doubted());
            self.learn(Arc::new(doubted));
        }
    }

    /// The value, if its creditor would doubt it without this owner, and a return of what is spare prevents that.
    #[must_use]
    pub fn unreturned_value(&self) -> Option<&Arc<Value>> {
        self.value().filter(|_| self.can_prevent_doubt())
    }

    /// Returns the size of the value, if returning the spare credit prevents a doubt that matters.
    pub(crate) fn unreturned_bytes(&self) -> Option<usize> {
        let bytes = self.value().map(|value| value.bytes.len());
        let bytes = bytes.or(T::PROTECTS_VALUE.then_some(0));
        bytes.filter(|_| self.can_prevent_doubt())
    }

    fn can_prevent_doubt(&self) -> bool {
        !self.is_root() && Self::may_write(&self.borrowed, &self.capital) && !self.cached.is_empty()
    }

    /// Returns whether a hold or a loan of that much lets its owner write.
    ///
    /// Credit that is used up never comes together again, and has no value.
    pub(super) fn may_write(credit: &T::Credit, capital: &T::Credit) -> bool {
        T::LENDING == Lending::Loaned && credit.covers(&T::written_with(capital))
    }

    /// Returns whether a hold or a loan of that much keeps others from writing, so that the value known with it is the last one.
    pub(super) fn may_read(credit: &T::Credit, capital: &T::Credit) -> bool {
        let pen = T::written_with(capital);
        T::LENDING == Lending::Loaned && !credit.restrict(&pen).is_empty()
    }

    /// Returns whether nothing is lost with the value if the owner vanishes. What is doubtful is doubtful for its successor
    /// too, which the caller sees to; a type that protects its value keeps the owner instead.
    pub(super) fn has_no_bytes(&self) -> bool {
        let is_kept = |value: &Value| T::PROTECTS_VALUE && value.is_doubtful();
        self.value()
            .is_none_or(|value| value.bytes.is_empty() && !is_kept(value))
    }

    /// Takes out the value that goes up with a return.
    pub(super) fn take_news(&mut self) -> Option<Arc<Value>> {
        let is_news = core::mem::take(&mut self.known.is_news);
        self.known.value.clone().filter(|_| is_news)
    }

    /// A debtor's credit is gone, and whatever it knew may soon be out of date.
    pub(super) fn forget_value(&mut self) {
        self.known = KnownValue::default();
    }

    /// Forgets the value after a return that left nothing of the pen, or keeps it as a receipt.
    pub(super) fn on_pen_returned(&mut self) {
        if T::PROTECTS_VALUE {
            self.known.is_receipt = true;
        } else {
            self.forget_value();
        }
    }

    /// From the creditor, which knows best: but not less than one who wrote.
    pub(super) fn on_value_from_above(&mut self, value: Option<Arc<Value>>) {
        let may_know = Self::may_read(&self.borrowed, &self.capital);
        if T::PROTECTS_VALUE && may_know && self.known.is_receipt {
            self.forget_value();
        }
        if let Some(value) = value.filter(|value| may_know && value.is_after(self.value())) {
            self.learn(value);
            self.known.is_news = false;
        }
    }

    /// From a debtor that had the whole pen, up to `limit` of the fence.
    ///
    /// Of what one hold wrote the last counts: nobody else wrote in between, and what it sends keeps its order.
    ///
    /// The clock goes past the version, as past every token: or the next writer's could be smaller.
    pub(super) fn on_value_from_below(&mut self, value: Option<Arc<Value>>, limit: u64) {
        if let Some(value) = value
            && value.version <= limit
            && value.may_be_after(self.value())
        {
            self.fence.observe(value.version);
            self.learn(value);
        }
    }

    fn learn(&mut self, value: Arc<Value>) {
        self.known = KnownValue {
            value: Some(value),
            is_news: !self.is_root(),
            is_receipt: false,
        };
    }

    pub(super) fn check_value(&self) {
        let known = &self.known;
        assert!(
            self.value().is_none()
                || self.is_root()
                || Self::may_read(&self.borrowed, &self.capital),
            "who has nothing of the pen knows no value"
        );
        assert!(
            !known.is_news || (!self.is_root() && Self::may_write(&self.borrowed, &self.capital)),
            "only who has the whole pen knows more than its creditor"
        );
    }
}

/// Checks that a peer's value has no more bytes than it may have.
pub(super) fn check_size(value: Option<&Arc<Value>>, max: usize) -> Result<(), PeerMisbehaved> {
    match value {
        Some(value) if value.bytes.len() > max.min(VALUE_BYTES_MAX) => {
            Err(PeerMisbehaved::ValueTooLarge)
        }
        Some(_) | None => Ok(()),
    }
}
