//! Fenced storage with one counter per shard, which also records what the members report.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use rm_rwlock::fencing::HighWaterMark;

use super::SHARDS;

pub(super) struct Storage {
    pub(super) address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    shards: BTreeMap<u64, ShardState>,
    /// The latest list of members that each process has reported.
    lists: BTreeMap<String, BTreeSet<String>>,
    violations: Vec<String>,
}

#[derive(Default)]
struct ShardState {
    mark: HighWaterMark,
    counter: u64,
    /// The terms by fencing token.
    terms: BTreeMap<u64, TermRecord>,
    /// The member of the latest accepted save.
    writer: Option<String>,
}

struct TermRecord {
    owner: String,
    /// The earliest and the latest time at which the term is known to have been valid.
    valid: (u64, u64),
    is_dropped: bool,
}

impl Storage {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let state = Arc::<Mutex<State>>::default();

        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                thread::spawn(move || answer(&connection, &state));
            }
        });
        Self { address, state }
    }

    pub(super) fn has_list_of(&self, name: &str) -> bool {
        self.state.lock().unwrap().lists.contains_key(name)
    }

    /// Makes [`check_settled`](Self::check_settled) require a new save of each shard.
    pub(super) fn forget_activity(&self) {
        for shard in self.state.lock().unwrap().shards.values_mut() {
            shard.writer = None;
        }
    }

    /// Checks that `members` list each other, and that each has a fair number of shards for itself.
    pub(super) fn check_settled(&self, members: &[&str]) -> Result<(), String> {
        let state = self.state.lock().unwrap();
        for &member in members {
            let list = state.lists.get(member);
            if !list.is_some_and(|list| list.iter().eq(members)) {
                return Err(format!("{member} lists {list:?} instead of {members:?}"));
            }
        }

        let mut loads = BTreeMap::from_iter(members.iter().map(|&member| (member, 0)));
        for (index, shard) in &state.shards {
            let terms = shard.terms.values().filter(|term| !term.is_dropped);
            let owners = Vec::from_iter(
                terms
                    .map(|term| &*term.owner)
                    .filter(|owner| members.contains(owner)),
            );
            match owners[..] {
                [owner] if shard.writer.as_deref() == Some(owner) => {
                    *loads.entry(owner).or_default() += 1;
                }
                _ => return Err(format!("shard {index} has the owners {owners:?}")),
            }
        }

        let fair = SHARDS / members.len()..=SHARDS.div_ceil(members.len());
        let is_balanced = loads.values().all(|load| fair.contains(load));
        if !is_balanced || state.shards.len() != SHARDS {
            return Err(format!("the loads are {loads:?}"));
        }
        Ok(())
    }

    /// Asserts that no stale save was accepted, and that the terms of a shard never overlapped.
    pub(super) fn assert_exclusive(&self) {
        let state = self.state.lock().unwrap();
        assert_eq!(state.violations, [""; 0]);
        for (index, shard) in &state.shards {
            let times = shard.terms.values().flat_map(|it| [it.valid.0, it.valid.1]);
            assert!(times.is_sorted(), "the terms of shard {index} overlap");
        }
    }
}

/// Answers each line of the form `MEMBER VERB ARGUMENTS`.
fn answer(mut connection: &TcpStream, state: &Mutex<State>) -> std::io::Result<()> {
    for line in BufReader::new(connection).lines() {
        let line = line?;
        let words = Vec::from_iter(line.split_whitespace());
        let counter = state.lock().unwrap().apply(words[0], words[1], &words[2..]);

        let text = counter.map_or_else(String::new, |counter| counter.to_string());
        connection.write_all(format!("{text}\n").as_bytes())?;
    }
    Ok(())
}

impl State {
    /// Applies a request. Returns the counter if the request is an accepted load.
    fn apply(&mut self, member: &str, verb: &str, arguments: &[&str]) -> Option<u64> {
        if verb == "lists" {
            let list = arguments.iter().map(ToString::to_string).collect();
            self.lists.insert(member.into(), list);
            return None;
        }

        let numbers = Vec::from_iter(arguments.iter().map(|it| it.parse::<u64>().unwrap()));
        let (shard, token) = (self.shards.entry(numbers[0]).or_default(), numbers[1]);
        match (verb, &numbers[2..]) {
            ("holds", &[time]) => {
                let term = shard.terms.entry(token).or_insert_with(|| TermRecord {
                    owner: member.into(),
                    valid: (time, time),
                    is_dropped: false,
                });
                term.valid.1 = time;
                if term.owner != member {
                    self.violations
                        .push(format!("two members have {numbers:?}"));
                }
            }
            ("drops", []) => shard.terms.get_mut(&token)?.is_dropped = true,
            ("load", []) => {
                shard.mark = shard.mark.raise_for_load(token);
                return Some(shard.counter);
            }
            ("save", &[counter]) => {
                shard.mark = shard.mark.admit_write(token).ok()?;
                if counter != shard.counter + 1 {
                    self.violations
                        .push(format!("{member} overwrote a save: {numbers:?}"));
                }
                (shard.counter, shard.writer) = (counter, Some(member.into()));
            }
            _ => panic!("unknown request {verb} {arguments:?}"),
        }
        None
    }
}
