//! The demo's account ledger: a file of balances whose total must stay constant. Only mutual
//! exclusion keeps the file consistent.
//!
//! A transfer reads the whole file, moves money, and rewrites the file in two halves with a pause
//! in between. Without locks, a concurrent reader would see half a file, and a concurrent writer
//! would undo the transfer. Each writer also stores its fencing token and increments the transfer
//! count. Readers and writers validate the contents.

use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

use super::tally::DemoFault;
use super::{check_fence, pause, write_in_steps};

/// Name of the lock that protects the file.
pub(super) const LOCK: &str = "demo/ledger";

const FILE: &str = "ledger";
const ACCOUNTS: usize = 16;
const INITIAL_BALANCE: i64 = 1_000;
const TOTAL: i64 = ACCOUNTS as i64 * INITIAL_BALANCE;

/// The contents of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoLedger {
    /// The fencing token of the last writer, or 0 before the first write.
    pub(super) fence: u64,
    /// The number of completed transfers.
    pub(super) transfers: u64,
    balances: Vec<i64>,
}

/// Creates the file with its initial contents.
pub(super) fn found(dir: &Path) -> io::Result<()> {
    fs::write(dir.join(FILE), DemoLedger::new().to_text())
}

/// Reads and validates the file. The error is a human-readable description of the problem.
pub(super) fn read(dir: &Path) -> Result<DemoLedger, String> {
    let text = fs::read_to_string(dir.join(FILE));
    let text = text.map_err(|error| format!("cannot read the ledger: {error}"))?;
    DemoLedger::parse(&text)
}

/// Validates the file as a reader. `fence` is the lock's fencing token, or `None` with
/// `--sabotage`.
pub(super) fn audit(dir: &Path, fence: Option<u64>) -> Result<(), DemoFault> {
    let ledger = read(dir).map_err(DemoFault::Violation)?;
    check_fence("the ledger", ledger.fence, fence)
}

/// Moves a random amount between two accounts, pausing between steps.
pub(super) async fn transfer(
    dir: &Path,
    fence: Option<u64>,
    random: &mut fastrand::Rng,
) -> Result<(), DemoFault> {
    let mut ledger = read(dir).map_err(DemoFault::Violation)?;
    check_fence("the ledger", ledger.fence, fence)?;
    pause().await;
    let (from, to) = (random.usize(..ACCOUNTS), random.usize(..ACCOUNTS));
    let amount = random.i64(1..100);
    ledger.balances[from] -= amount;
    ledger.balances[to] += amount;
    ledger.transfers += 1;
    ledger.fence = fence.unwrap_or(ledger.fence);
    let stored = write_in_steps(&dir.join(FILE), ledger.to_text().as_bytes()).await;
    stored.map_err(|error| DemoFault::Failure(format!("cannot write the ledger: {error}")))
}

impl DemoLedger {
    pub(super) fn new() -> Self {
        Self {
            fence: 0,
            transfers: 0,
            balances: vec![INITIAL_BALANCE; ACCOUNTS],
        }
    }

    fn to_text(&self) -> String {
        let mut text = format!("fence {}\ntransfers {}\n", self.fence, self.transfers);
        for balance in &self.balances {
            writeln!(text, "account {balance}").expect("writing to a string cannot fail");
        }
        text.push_str("end\n");
        text
    }

    fn parse(text: &str) -> Result<Self, String> {
        let torn = || format!("the ledger is torn: cannot parse its {} bytes", text.len());
        let body = text.strip_suffix("end\n").ok_or_else(torn)?;
        let mut ledger = Self {
            balances: Vec::new(),
            ..Self::new()
        };
        for line in body.lines() {
            let (what, number) = line.split_once(' ').ok_or_else(torn)?;
            match what {
                "fence" => ledger.fence = number.parse().map_err(|_| torn())?,
                "transfers" => ledger.transfers = number.parse().map_err(|_| torn())?,
                "account" => ledger.balances.push(number.parse().map_err(|_| torn())?),
                _ => return Err(torn()),
            }
        }
        let total: i64 = ledger.balances.iter().sum();
        if ledger.balances.len() != ACCOUNTS || total != TOTAL {
            return Err(format!("the ledger adds up to {total} instead of {TOTAL}"));
        }
        Ok(ledger)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ledger_round_trips_through_text() {
        let mut ledger = DemoLedger::new();
        ledger.balances[0] -= 2_000;
        ledger.balances[1] += 2_000;
        (ledger.fence, ledger.transfers) = (7, 3);
        assert_eq!(DemoLedger::parse(&ledger.to_text()), Ok(ledger));
    }

    #[test]
    fn every_truncation_is_detected() {
        let text = DemoLedger::new().to_text();
        for end in 0..text.len() {
            assert!(
                DemoLedger::parse(&text[..end]).is_err(),
                "truncated at {end}"
            );
        }
    }

    #[test]
    fn wrong_total_is_detected() {
        let mut ledger = DemoLedger::new();
        ledger.balances[3] += 1;
        assert!(
            DemoLedger::parse(&ledger.to_text())
                .unwrap_err()
                .contains("adds up")
        );
    }

    #[test]
    fn non_increasing_token_is_a_violation() {
        let mut ledger = DemoLedger::new();
        ledger.fence = 7;
        assert!(matches!(
            check_fence("the ledger", ledger.fence, Some(7)),
            Err(DemoFault::Violation(_))
        ));
        assert!(check_fence("the ledger", ledger.fence, Some(8)).is_ok());
    }
}
