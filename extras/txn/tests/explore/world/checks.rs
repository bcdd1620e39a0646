//! The properties that the explorer checks in every state and in every final state.

use rm_txn::TransactionId;

use super::{ATTEMPTS_MAX, Does, Scenario, Told, World, id_of, server_id};

impl World {
    /// Returns a description of the property that this state violates, if any.
    pub(crate) fn wrong(&self) -> Option<String> {
        if self.attempts > ATTEMPTS_MAX {
            return Some("livelock: too many attempts".into());
        }
        for (server, (_, node)) in self.nodes.iter().enumerate() {
            let log = &node.disk.log;
            for (index, transaction) in log.iter().enumerate() {
                let number = transaction.stamp - 1;
                if log[..index].contains(transaction) {
                    return Some(format!("T{number} is applied twice at {server}"));
                }
                if matches!(self.told[number as usize], Told::Refused(_)) {
                    return Some(format!(
                        "T{number} is applied at {server}, but its client received a refusal"
                    ));
                }
            }
        }
        self.late_write()
    }

    /// Checks that the nth committed increment in a server's log reported the value n to its
    /// client.
    fn wrong_sum(&self, scenario: &Scenario) -> Option<String> {
        for (server, (_, node)) in self.nodes.iter().enumerate() {
            for (before, id) in node.disk.log.iter().enumerate() {
                let (coordinator, does) = &scenario.transactions[id.stamp as usize - 1];
                let (_, sums) = &self.nodes[*coordinator].1.disk.outcomes[id];
                let sum = sums.iter().find(|sum| sum.home == server_id(server));
                let sum = sum.and_then(|sum| sum.value.as_deref());
                let expected = (before + 1).to_string();
                if does.contains(&(server, Does::Add)) && sum != Some(expected.as_bytes()) {
                    return Some(format!("addition {expected} at {server} reported {sum:?}"));
                }
            }
        }
        None
    }

    /// Returns a description of the property that this final state violates, if any.
    pub(crate) fn wrong_at_end(&self, scenario: &Scenario) -> Option<String> {
        for (transaction, (_, does)) in scenario.transactions.iter().enumerate() {
            let told = self.told[transaction];
            if told == Told::Nothing {
                return Some(format!("deadlock: T{transaction} never ends"));
            }
            for (server, does) in does {
                let is_applied = self.nodes[*server].1.disk.log.contains(&id_of(transaction));
                if *does != Does::Expect && is_applied != (told == Told::Committed) {
                    return Some(format!("T{transaction} is {told:?}, and {server} differs"));
                }
            }
        }
        for (server, (_, node)) in self.nodes.iter().enumerate() {
            if node.server.pending_count() > 0 {
                let left: Vec<_> = node.server.pending().collect();
                return Some(format!(
                    "transactions are still pending at {server}: {left:?}"
                ));
            }
        }
        if scenario.reads.is_some() && self.seen.len() < 2 {
            return Some("the reader never ends".into());
        }
        self.wrong_sum(scenario).or_else(|| self.cycle(scenario))
    }

    /// Returns an error message if the execution is not serializable. The reader counts as one more
    /// read-only transaction. A transaction that expects an object to be unchanged precedes all
    /// transactions that change the object.
    fn cycle(&self, scenario: &Scenario) -> Option<String> {
        let reader = scenario.transactions.len();
        let mut before = vec![vec![false; reader + 1]; reader + 1];
        let number = |transaction: &TransactionId| transaction.stamp as usize - 1;
        for (server, (_, node)) in self.nodes.iter().enumerate() {
            let log = &node.disk.log;
            for (index, first) in log.iter().enumerate() {
                for second in &log[index + 1..] {
                    before[number(first)][number(second)] = true;
                }
            }
            for (transaction, (_, does)) in scenario.transactions.iter().enumerate() {
                if does.contains(&(server, Does::Expect))
                    && self.told[transaction] == Told::Committed
                {
                    log.iter()
                        .for_each(|other| before[transaction][number(other)] = true);
                }
            }
        }
        if let Some((first, second)) = scenario.reads {
            for (look, server) in [first, second].into_iter().enumerate() {
                for (index, transaction) in self.nodes[server].1.disk.log.iter().enumerate() {
                    let (first, last) = if index < self.seen[look].0 {
                        (number(transaction), reader)
                    } else {
                        (reader, number(transaction))
                    };
                    before[first][last] = true;
                }
            }
        }
        for middle in 0..=reader {
            for first in 0..=reader {
                for last in 0..=reader {
                    before[first][last] |= before[first][middle] && before[middle][last];
                }
            }
        }
        (0..=reader)
            .any(|number| before[number][number])
            .then(|| "the execution is not serializable".into())
    }
}
