//! The members of a group and the owners of its shards, as text or as a JSON [`GroupLine`].
//!
//! No server knows a group. The report consists of the holders of the group's seats and shards, and
//! of the number of shards that a member announces.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_core::inspect::NodeRef;
use rm_core::resource::ResourceType as _;
use rm_node::internal::roles::{
    InternalLock, SEPARATOR, announced_shards, bell_name, check_name, check_shard_count,
};
use rm_rwlock::RwLockType;
use schemars::JsonSchema;
use serde::Serialize;

use super::graph::{Graph, GraphHolder, Possession};
use super::render::of_holder;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{describe_doubt, join, plural, readable};
use crate::remote::merge::Merge;
use crate::remote::servers::many::Shown;
use crate::remote::servers::{Scope, Servers};

/// Maximum number of locks with a group's prefix that are examined. The largest group has half as
/// many.
const LOCKS_MAX: usize = 10_000;

/// Maximum number of ranges of shards in a sentence. The JSON report has all shards.
const RUNS_MAX: usize = 16;

/// The state of a group.
#[derive(Debug, JsonSchema, Serialize)]
pub(crate) struct GroupLine {
    /// The number of shards. Null if no member has stated it.
    shards: Option<usize>,
    /// The members, followed by the former members that still own shards.
    members: Vec<GroupMemberLine>,
    /// The shards that have no owner.
    unowned: Vec<usize>,
    /// The shards whose owner is unknown, because a server or a possible owner did not answer.
    unknown: Vec<usize>,
    /// The number of shards that could not be checked in time.
    unchecked: usize,
    /// Reasons why members or owners may be missing.
    doubts: Vec<String>,
}

#[derive(Debug, JsonSchema, Serialize)]
struct GroupMemberLine {
    /// The node name.
    node: String,
    /// The label with which the member has joined. Empty if it has none, or did not answer.
    label: String,
    /// The state: `joined`, `leaving` (it owns shards, but has no seat) or `silent` (it may have a
    /// seat, but did not answer).
    state: GroupMemberState,
    /// The shards that the member owns.
    shards: Vec<usize>,
    #[serde(skip)]
    holder: GraphHolder,
}

/// Whether a process is part of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema, Serialize)]
#[serde(rename_all = "snake_case")]
enum GroupMemberState {
    /// The member has a seat.
    Joined,
    /// The process owns shards, but has no seat.
    Leaving,
    /// The process may have a seat, but did not answer.
    Silent,
}

/// The seats and shards that the servers list, by their numbers.
#[derive(Default)]
struct ListedLocks {
    seats: BTreeMap<usize, ResourceKey>,
    shards: BTreeMap<usize, ResourceKey>,
    is_group: bool,
}

/// What a query has shown about the holder of a seat or shard.
enum Ownership {
    Owned(GraphHolder),
    Unowned,
    /// The node that may hold the lock, if one is known, did not answer.
    Unknown(Option<GraphHolder>),
    Unchecked,
}

impl ListedLocks {
    async fn of(servers: &mut Servers, group: &str) -> Result<Self, Failure> {
        let prefix = format!("{group}{SEPARATOR}");
        let all = servers.each().map(|server| &mut server.asked);
        let mut merge = Merge::new(all, prefix.as_bytes());

        let (mut listed, mut examined) = (Self::default(), 0);
        while examined < LOCKS_MAX {
            let page = merge.next().await?;
            if page.is_empty() {
                break;
            }
            examined += page.len();
            for summary in page {
                if summary.type_id == RwLockType::ID {
                    listed.add(summary.key);
                }
            }
        }
        Ok(listed)
    }

    fn add(&mut self, key: ResourceKey) {
        let Some((_, lock)) = InternalLock::parse(key.as_bytes()) else {
            return;
        };
        self.is_group |= lock.belongs_to_group();
        match lock {
            InternalLock::Seat(seat) => drop(self.seats.insert(seat, key)),
            InternalLock::Shard(shard) => drop(self.shards.insert(shard, key)),
            InternalLock::ShardCount
            | InternalLock::SeatAnnouncement
            | InternalLock::Announcement => {}
        }
    }
}

impl Ownership {
    /// Queries the holder of each of `locks`.
    async fn of_each(
        servers: &mut Servers,
        locks: &BTreeMap<usize, ResourceKey>,
        deadline: Instant,
    ) -> BTreeMap<usize, Self> {
        let keys = Vec::from_iter(locks.values().cloned());
        let shown = servers.show_many(RwLockType::ID, &keys, deadline).await;
        let numbers = locks.keys().copied();
        numbers.zip(shown.into_iter().map(Self::of)).collect()
    }

    fn of(shown: Shown) -> Self {
        let graph = match shown {
            Shown::View(Some(view)) => Graph::new(view),
            Shown::View(None) => return Self::Unowned,
            Shown::Failed => return Self::Unknown(None),
            Shown::Unasked => return Self::Unchecked,
        };
        let holders = graph.holders.into_iter();
        match holders.max_by_key(|holder| (holder.has == Possession::Held, holder.fence)) {
            Some(holder) if holder.has == Possession::Held => Self::Owned(holder),
            None if graph.omitted == 0 => Self::Unowned,
            possible => Self::Unknown(possible),
        }
    }
}

impl GroupLine {
    /// Surveys the group `name` for about `within`. Returns `None` if the caller can see no group of
    /// that name.
    pub(crate) async fn of(
        servers: &mut Servers,
        name: &ResourceKey,
        is_visible: &(dyn Fn(&ResourceKey) -> bool + Sync),
        within: Duration,
    ) -> Result<Option<Self>, Failure> {
        let deadline = Instant::now() + within;
        let name = str::from_utf8(name.as_bytes()).ok();
        let Some(name) = name.filter(|name| check_name(name).is_ok()) else {
            return Ok(None);
        };
        let listed = match ListedLocks::of(servers, name).await {
            Err(failure) if failure.exit == Exit::DENIED => return Ok(None),
            listed => listed?,
        };
        let mut keys = listed.seats.values().chain(listed.shards.values());
        if !listed.is_group || !keys.all(is_visible) {
            return Ok(None);
        }

        let doubts = servers.doubts(Scope::Any).await?;
        let seats = Ownership::of_each(servers, &listed.seats, deadline).await;
        let count = announced_count(servers, &listed, &seats).await;
        let shards = Ownership::of_each(servers, &listed.shards, deadline).await;
        let doubts = servers.doubts_since(doubts, Scope::Any).await;
        Ok(Some(Self::new(seats, count, shards, doubts)))
    }

    fn new(
        seats: BTreeMap<usize, Ownership>,
        count: Option<usize>,
        mut shards: BTreeMap<usize, Ownership>,
        doubts: Vec<String>,
    ) -> Self {
        let mut group = Self {
            shards: count,
            members: Vec::new(),
            unowned: Vec::new(),
            unknown: Vec::new(),
            unchecked: 0,
            doubts,
        };
        let has_doubts = !group.doubts.is_empty();
        seats.into_values().for_each(|seat| group.add_seat(seat));

        for shard in 0..count.unwrap_or(0) {
            shards.entry(shard).or_insert(Ownership::Unowned);
        }
        for (shard, ownership) in shards {
            match ownership {
                Ownership::Owned(holder) => group.owner(holder).shards.push(shard),
                // The lock of a former number of shards can still be listed.
                Ownership::Unowned if count.is_some_and(|count| shard >= count) => {}
                Ownership::Unowned if !has_doubts => group.unowned.push(shard),
                Ownership::Unowned | Ownership::Unknown(_) => group.unknown.push(shard),
                Ownership::Unchecked => group.unchecked += 1,
            }
        }
        group
    }

    fn add_seat(&mut self, seat: Ownership) {
        let (holder, state) = match seat {
            Ownership::Owned(holder) => (holder, GroupMemberState::Joined),
            Ownership::Unknown(Some(holder)) => (holder, GroupMemberState::Silent),
            Ownership::Unowned => return,
            Ownership::Unknown(None) | Ownership::Unchecked => {
                let doubt = "not all seats could be checked".into();
                if !self.doubts.contains(&doubt) {
                    self.doubts.push(doubt);
                }
                return;
            }
        };
        self.members.push(GroupMemberLine::new(holder, state));
    }

    /// Returns the member to which the hold of a shard belongs. Adds it if it has no seat.
    fn owner(&mut self, holder: GraphHolder) -> &mut GroupMemberLine {
        let is_same = |member: &GroupMemberLine| {
            let node = NodeRef::new(&member.node, member.holder.boot);
            let is_label_unknown =
                member.state == GroupMemberState::Silent && member.label.is_empty();
            node.is(holder.owner()) && (is_label_unknown || member.label == holder.label)
        };
        let index = self.members.iter().position(is_same).unwrap_or_else(|| {
            let leaving = GroupMemberLine::new(holder, GroupMemberState::Leaving);
            self.members.push(leaving);
            self.members.len() - 1
        });
        &mut self.members[index]
    }

    /// Returns the numbers of members and shards.
    pub(crate) fn summary(&self) -> String {
        let has_seat = |member: &&GroupMemberLine| member.state != GroupMemberState::Leaving;
        let members = self.members.iter().filter(has_seat).count();
        let shards = match self.shards {
            Some(count) => plural(count, "shard", "shards"),
            None => "an unknown number of shards".into(),
        };
        format!("{}, {shards}", plural(members, "member", "members"))
    }

    /// Returns a sentence for each kind of shard that lacks a known owner, and for each doubt.
    pub(crate) fn problems(&self) -> Vec<String> {
        let list = |what: &str, shards: &[usize]| {
            (!shards.is_empty()).then(|| format!("{what}: {}", describe_shards(shards)))
        };
        let unchecked = (self.unchecked > 0).then(|| {
            let shards = plural(self.unchecked, "shard", "shards");
            format!("not checked in time: {shards}")
        });
        let kinds = [
            list("no owner", &self.unowned),
            list("unknown owner", &self.unknown),
            unchecked,
        ];
        let doubts = self.doubts.iter().map(|doubt| describe_doubt(doubt));
        kinds.into_iter().flatten().chain(doubts).collect()
    }

    /// Returns a sentence for each member.
    pub(crate) fn member_texts(&self) -> Vec<String> {
        let describe = |member: &GroupMemberLine| {
            let (who, shards) = (of_holder(&member.holder), describe_shards(&member.shards));
            match member.state {
                GroupMemberState::Joined if self.shards == Some(0) => who,
                GroupMemberState::Joined if self.unchecked > 0 => {
                    format!("{who} owns {shards} of those that were checked")
                }
                GroupMemberState::Joined => format!("{who} owns {shards}"),
                GroupMemberState::Leaving => format!("{who} has left, and still owns {shards}"),
                GroupMemberState::Silent if member.shards.is_empty() => {
                    format!("{who} may be a member, but did not answer")
                }
                GroupMemberState::Silent => format!("{who} may be a member, and owns {shards}"),
            }
        };
        self.members.iter().map(describe).collect()
    }

    /// Returns the report of `rmctl why`.
    pub(crate) fn describe(&self, name: &ResourceKey) -> String {
        let headline = format!("{} (group): {}", readable(name.as_bytes()), self.summary());
        [vec![headline], self.member_texts(), self.problems()]
            .concat()
            .join("\n")
    }
}

impl GroupMemberLine {
    fn new(holder: GraphHolder, state: GroupMemberState) -> Self {
        Self {
            node: holder.node.clone(),
            label: holder.label.clone(),
            state,
            shards: Vec::new(),
            holder,
        }
    }
}

/// Returns the number of shards that a live member states in the request for its bell.
async fn announced_count(
    servers: &mut Servers,
    listed: &ListedLocks,
    seats: &BTreeMap<usize, Ownership>,
) -> Option<usize> {
    /// A member that has just joined may not have requested its bell yet.
    const ATTEMPTS_MAX: usize = 3;

    let live = seats
        .iter()
        .filter(|(_, it)| matches!(it, Ownership::Owned(_)));
    for (seat, _) in live.take(ATTEMPTS_MAX) {
        let bell = bell_name(str::from_utf8(listed.seats[seat].as_bytes()).ok()?);
        let bell = ResourceKey::new(bell.as_bytes()).ok()?;
        let view = servers.show(RwLockType::ID, &bell).await.ok().flatten();
        let mut entries = view.iter().flat_map(|view| &view.entries);
        if let Some(count) = entries.find_map(|entry| announced_shards(&entry.label)) {
            return check_shard_count(count).is_ok().then_some(count);
        }
    }
    None
}

/// Describes ascending numbers of shards, as in "4 shards (0-2, 7)".
fn describe_shards(shards: &[usize]) -> String {
    let runs = shards.chunk_by(|one, next| one + 1 == *next);
    let mut runs = Vec::from_iter(runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        single => single[0].to_string(),
    }));
    if runs.len() > RUNS_MAX {
        runs.truncate(RUNS_MAX);
        runs.push("...".into());
    }
    match shards {
        [] => "no shard".into(),
        [only] => format!("shard {only}"),
        _ => format!("{} shards ({})", shards.len(), join(runs, ", ")),
    }
}

#[cfg(test)]
mod tests {
    use rm_core::inspect::{Entry, EntryKind};

    use super::super::graph::tests::{entry, view};
    use super::*;

    fn held_by(kind: EntryKind, node: &str) -> Ownership {
        let holder = Entry {
            label: format!("{node}:80"),
            ..entry(kind, node, "write", 1)
        };
        Ownership::of(Shown::View(Some(view("x", vec![holder]))))
    }

    fn text_with(doubts: Vec<String>) -> String {
        let owned = |node| held_by(EntryKind::Holds, node);
        let seats = [(3, owned("a")), (9, held_by(EntryKind::Silent, "b"))];
        let shards = [
            (0, owned("a")),
            (1, owned("a")),
            (2, owned("c")),
            (3, owned("a")),
            (4, held_by(EntryKind::Silent, "b")),
            (5, Ownership::Unchecked),
            (11, Ownership::Unowned),
        ];
        let group = GroupLine::new(seats.into(), Some(7), shards.into(), doubts);
        group.describe(&ResourceKey::new(b"g").unwrap())
    }

    #[test]
    fn report_accounts_for_each_shard() {
        let expected = "\
g (group): 2 members, 7 shards
a:80 on a owns 3 shards (0-1, 3) of those that were checked
b:80 on b may be a member, but did not answer
c:80 on c has left, and still owns shard 2
no owner: shard 6
unknown owner: shard 4
not checked in time: 1 shard";
        assert_eq!(text_with(Vec::new()), expected);
    }

    #[test]
    fn long_list_of_shards_is_cut() {
        let text = describe_shards(&Vec::from_iter((0..4_096).step_by(2)));
        assert!(text.starts_with("2048 shards (0, 2, "), "{text}");
        assert!(text.ends_with(", 30, ...)"), "{text}");
    }

    #[test]
    fn doubt_leaves_no_shard_unowned() {
        let text = text_with(vec!["n2 is not responding".into()]);
        assert!(text.contains("unknown owner: 2 shards (4, 6)"), "{text}");
        assert!(!text.contains("no owner"), "{text}");
    }
}
