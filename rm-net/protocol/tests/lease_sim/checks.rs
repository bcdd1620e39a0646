//! The invariants that are checked at every event and at the end of a run.

use super::{Faults, MS, Rules, Verdict, World};

impl World {
    pub(crate) fn check(&mut self) -> Verdict {
        let Some(n) = self.sessions.checked_sub(1) else {
            return Ok(());
        };
        self.check_caller()?;
        let at = self.now / MS;
        let is_valid = self.trusts();
        if is_valid && !self.is_idle() && self.taken_back.contains(&n) {
            return Err(format!(
                "at {at} ms: the lease of session {n} is valid after its credit was reclaimed"
            ));
        }
        if is_valid && self.lost.contains(&n) {
            return Err(format!(
                "at {at} ms: the expired lease of session {n} became valid again"
            ));
        }
        if let Some(before) = self.trusted
            && (before != n || !is_valid)
        {
            self.lost.insert(before);
        }
        self.trusted = is_valid.then_some(n);
        let is_live = self.creditors.get(&n).is_some_and(|_| is_valid);
        if self.faults == Faults::None
            && is_live
            && !self.creditors[&n].may_lend(self.creditor_local())
        {
            return Err(format!("at {at} ms: nothing can be lent, without a fault"));
        }
        Ok(())
    }

    pub(crate) fn check_recovered(&self) -> Verdict {
        if !self.trusts() {
            return Err("the debtor has no valid lease after the faults stopped".to_owned());
        }
        if self.faults == Faults::None && (self.connections.len() > 1 || self.jeopardies > 0) {
            return Err("jeopardy without a fault".to_owned());
        }
        if self.rules != Rules::AsTheyAre {
            return Ok(());
        }
        let last = self.sessions - 1;
        let (said, heard) = (self.said.get(&last), self.heard.get(&last));
        let (said, heard) = (said.copied().unwrap_or_default(), heard.copied());
        if heard.unwrap_or_default() != said {
            return Err(format!(
                "{said:?} items were sent, but {heard:?} were received"
            ));
        }
        Ok(())
    }
}
