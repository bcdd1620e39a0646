//! The demo's verdict: the observed counts, and whether the invariants held.

use schemars::JsonSchema;
use serde::Serialize;

use super::Ledgers;
use super::ledger::DemoLedger;
use super::tally::DemoCounts;
use crate::io::output::{BAD, GOOD, PLAIN};

/// The output of `demo`. The first seven keys are stable, and more may follow them.
#[derive(Debug, JsonSchema, Serialize)]
pub(crate) struct Verdict {
    /// `ok`, `violated` (a consistency check failed) or `failed` (the work could not be completed).
    verdict: &'static str,
    /// The number of times a file was found in an inconsistent state.
    violations: u64,
    /// The number of operations completed under read locks.
    reads: u64,
    /// The number of operations completed under write locks.
    writes: u64,
    /// The number of acquisitions that needed a request to the server.
    remote_acquires: u64,
    /// The number of acquisitions served from a client's cache.
    cached_acquires: u64,
    /// The longest time that a writer waited for a lock, in milliseconds.
    writer_wait_ms_max: u64,
    /// The number of operations that failed to acquire a lock, lost a lock, or hit an I/O error.
    failures: u64,
    /// The number of loans, holds and waiting requests left in the server's ledgers at the end. It
    /// should be 0.
    books: u64,
    /// Human-readable descriptions of the first few violations and failures.
    described: Vec<String>,
}

impl Verdict {
    pub(super) fn new(counts: &DemoCounts, ledgers: &Ledgers) -> Self {
        let mut described = counts.described.clone();
        if !ledgers.is_balanced() {
            described.push(format!(
                "the server's ledgers do not balance: {} loans, {} holds and {} waiting \
                 requests remain",
                ledgers.loans, ledgers.holds, ledgers.waiting
            ));
        }
        let is_idle = counts.reads == 0 || counts.writes == 0;
        if is_idle {
            described.push("no work was done; allow more time with --seconds".into());
        }

        let mut verdict = Self {
            verdict: "ok",
            violations: counts.violations,
            reads: counts.reads,
            writes: counts.writes,
            remote_acquires: counts.remote_acquires,
            cached_acquires: counts.cached_acquires,
            writer_wait_ms_max: counts.writer_wait_ms_max,
            failures: counts.failures + u64::from(is_idle),
            books: ledgers.loans + ledgers.holds + ledgers.waiting,
            described,
        };
        verdict.decide();
        verdict
    }

    /// Checks that the final ledger file is valid and has recorded all `transfers`.
    pub(super) fn judge_ledger(&mut self, ledger: &Result<DemoLedger, String>, transfers: u64) {
        let wrong = match ledger {
            Err(what) => Some(format!("final check: {what}")),
            Ok(ledger) if ledger.transfers != transfers => Some(format!(
                "{transfers} transfers were made, but the ledger recorded {}",
                ledger.transfers
            )),
            Ok(_) => None,
        };
        if let Some(wrong) = wrong {
            self.violations += 1;
            self.described.push(wrong);
        }
        self.decide();
    }

    pub(super) fn is_ok(&self) -> bool {
        self.verdict == "ok"
    }

    pub(super) fn describe(&self) -> String {
        let work = format!(
            "{} reads and {} writes of shared files by separate processes; {} locks \
             requested from the server, {} served from the cache; longest writer wait {} ms.",
            self.reads,
            self.writes,
            self.remote_acquires,
            self.cached_acquires,
            self.writer_wait_ms_max
        );
        let style = if self.is_ok() { GOOD } else { BAD };
        let judgment = match self.verdict {
            "ok" => "OK: nothing was violated, no update was lost, and all credit is back at the \
                     server."
                .into(),
            "violated" => format!("VIOLATED: {} violations.", self.violations),
            _ => format!(
                "FAILED: {} operations could not be completed, and {} entries remain in the \
                 server's ledgers.",
                self.failures, self.books
            ),
        };
        let mut lines = vec![work, format!("{style}{judgment}{PLAIN}")];
        lines.extend(self.described.iter().map(|what| format!("  {what}")));
        lines.join("\n")
    }

    fn decide(&mut self) {
        self.verdict = if self.violations > 0 {
            "violated"
        } else if self.failures > 0 || self.books > 0 {
            "failed"
        } else {
            "ok"
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::output;

    fn counts() -> DemoCounts {
        DemoCounts {
            reads: 1,
            writes: 2,
            transfers: 2,
            remote_acquires: 3,
            cached_acquires: 4,
            writer_wait_ms_max: 5,
            ..DemoCounts::default()
        }
    }

    fn ledger(transfers: u64) -> Result<DemoLedger, String> {
        let mut ledger = DemoLedger::new();
        ledger.transfers = transfers;
        Ok(ledger)
    }

    fn judge(
        counts: &DemoCounts,
        ledgers: &Ledgers,
        ledger: &Result<DemoLedger, String>,
    ) -> Verdict {
        let mut verdict = Verdict::new(counts, ledgers);
        verdict.judge_ledger(ledger, counts.transfers);
        verdict
    }

    #[test]
    fn ok_verdict_has_the_stable_json_shape() {
        let verdict = judge(&counts(), &Ledgers::default(), &ledger(2));
        let json = output::json(&verdict);
        let promised = "{\"verdict\":\"ok\",\"violations\":0,\"reads\":1,\"writes\":2,\
                        \"remote_acquires\":3,\"cached_acquires\":4,\"writer_wait_ms_max\":5,";
        assert!(json.starts_with(promised), "{json}");
        assert!(verdict.is_ok());
        assert!(verdict.describe().contains("OK: nothing was violated"));
    }

    #[test]
    fn violation_lost_update_or_corrupt_ledger_yields_violated() {
        let mut violated = counts();
        violated.violations = 1;
        let balanced = Ledgers::default();
        for verdict in [
            judge(&violated, &balanced, &ledger(2)),
            judge(&counts(), &balanced, &ledger(1)),
            judge(&counts(), &balanced, &Err("the total is wrong".into())),
        ] {
            assert_eq!(verdict.verdict, "violated");
            assert!(verdict.violations > 0);
            assert!(!verdict.is_ok());
        }
    }

    #[test]
    fn outstanding_credit_or_no_work_yields_failed() {
        let unbalanced = Ledgers {
            loans: 1,
            ..Ledgers::default()
        };
        let idle = DemoCounts::default();
        for verdict in [
            judge(&counts(), &unbalanced, &ledger(2)),
            judge(&idle, &Ledgers::default(), &ledger(0)),
        ] {
            assert_eq!(verdict.verdict, "failed");
            assert!(!verdict.described.is_empty());
        }
    }
}
