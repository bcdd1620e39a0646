//! All servers that a question about locks concerns, however the first one was found.
//!
//! A server that stands alone is the only one. Of a cluster each member is asked, since each knows the locks that it is the
//! root of and no others. A server in the middle of a tree knows what is below it, so its creditor is asked instead,
//! which asks it in turn.
//!
//! A member that does not answer is told of, and the others are asked: half an answer is better than none at night.

use std::sync::Arc;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{
    Answer, MembersView, NodeRole, Query, ResourceView, Standing, StatusView, Summary, TopView,
};
use rm_core::view::View;
use rm_node::Operator;
use rm_node::error::InspectError;
#[cfg(feature = "http")]
use rm_node::node::Node;
#[cfg(feature = "http")]
use tokio::task::JoinSet;

use super::endpoints::addresses;
use super::target::AskedServer;
use super::{contact, pages};
use crate::args::agent;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, span, tame};

/// So many creditors are gone up to: more would be a ring.
const HOPS_MAX: usize = 8;

/// Resources in order, and whether there are more.
#[cfg(feature = "http")]
type Listed = (Vec<Summary>, bool);

/// A sentence that the state of a server adds to its answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Caveat {
    /// It lends nothing, whoever has what.
    Closed(String),
    /// It does not know all that was lent.
    Anew(String),
}

/// Connections to all of them.
#[derive(Debug)]
pub(crate) struct Servers {
    view: Option<Arc<View>>,
    all: Vec<ServerConnection>,
    /// The creditors of a server in the middle of a tree, where none of them answers.
    silent_above: Option<String>,
    /// The caveat of a server in the middle of a tree by way of which these were found.
    on_the_way: Option<Caveat>,
}

/// A connection to one of them.
#[derive(Debug)]
pub(crate) struct ServerConnection {
    pub(crate) name: String,
    /// Its registration in the view; 0: it has none.
    reg: u64,
    pub(crate) asked: AskedServer,
}

impl Servers {
    /// Connects to all of them, from the first of `endpoints` that answers.
    pub(crate) async fn open(endpoints: &[String], output: Output) -> Result<Self, Failure> {
        let mut known = addresses(endpoints)?;
        let mut on_the_way = None;
        let (operator, members, silent_above) =
            look_up(&mut known, &mut on_the_way, output).await?;
        let first = ServerConnection {
            name: members.node.clone(),
            reg: members.reg,
            asked: AskedServer::Operators(Box::new(operator)),
        };
        let mut servers = Self {
            view: members.view.clone(),
            all: vec![first],
            silent_above,
            on_the_way,
        };
        let others = members.view.as_ref().map_or(&[][..], |view| view.members());
        for member in others.iter().filter(|member| member.reg != members.reg) {
            let name = String::from_utf8_lossy(&member.name).into_owned();
            match contact::open(&member.address).await {
                Ok(operator) => servers.all.push(ServerConnection {
                    name,
                    reg: member.reg,
                    asked: AskedServer::Operators(Box::new(operator)),
                }),
                Err(failure) => output.notice(
                    "rmctl",
                    &format!(
                        "member {} at {} does not answer, so its locks are not told of: {}",
                        tame(&name),
                        tame(&member.address),
                        failure.error
                    ),
                ),
            }
        }
        Ok(servers)
    }

    /// The server itself, and the other members of its cluster, which it asks over the sessions that it has with them anyway.
    /// With the names of those that do not answer, or may not tell it.
    #[cfg(feature = "http")]
    pub(crate) async fn of_node(node: &Node, members: &MembersView) -> (Self, Vec<String>) {
        let own = ServerConnection {
            name: members.node.clone(),
            reg: members.reg,
            asked: AskedServer::Own(node.clone()),
        };
        let mut servers = Self {
            view: members.view.clone(),
            all: vec![own],
            silent_above: None,
            on_the_way: None,
        };
        let mut silent = Vec::new();
        let others = members.view.as_ref().map_or(&[][..], |view| view.members());
        let mut questions = JoinSet::new();
        for member in others.iter().filter(|member| member.reg != members.reg) {
            let mut server = ServerConnection {
                name: String::from_utf8_lossy(&member.name).into_owned(),
                reg: member.reg,
                asked: AskedServer::Member(node.clone(), member.id()),
            };
            // All at once: one that hangs is waited for, but not one after the other.
            questions.spawn(async move {
                let answer = server.asked.ask(Query::Members).await;
                (answer.is_ok(), server)
            });
        }
        while let Some(Ok((answers, server))) = questions.join_next().await {
            match answers {
                true => servers.all.push(server),
                false => silent.push(server.name),
            }
        }
        servers.all[1..].sort_by(|one, other| one.name.cmp(&other.name));
        silent.sort_unstable();
        (servers, silent)
    }

    /// Returns what all of them list after that name, in order, and whether there is more.
    #[cfg(feature = "http")]
    pub(crate) async fn list(&mut self, query: &Query, limit: usize) -> Result<Listed, Failure> {
        let (mut all, mut more) = (Vec::new(), false);
        for server in &mut self.all {
            match server.asked.ask(query.clone()).await? {
                Answer::List {
                    resources,
                    more: has_more,
                } => {
                    more |= has_more;
                    all.extend(resources);
                }
                _ => return Err(contact::not_understood()),
            }
        }
        all.sort_by(|one, other| (one.type_id, &one.key).cmp(&(other.type_id, &other.key)));
        // One that moves may be known to two.
        all.dedup_by(|one, other| (one.type_id, &one.key) == (other.type_id, &other.key));
        more |= all.len() > limit;
        all.truncate(limit);
        Ok((all, more))
    }

    /// None at all.
    #[cfg(test)]
    pub(crate) const fn none() -> Self {
        Self {
            view: None,
            all: Vec::new(),
            silent_above: None,
            on_the_way: None,
        }
    }

    /// Returns whether the servers are no longer those of the view by which these were found.
    pub(crate) async fn is_stale(&mut self) -> Result<bool, Failure> {
        let now = match self.all[0].asked.ask(Query::Members).await {
            Ok(Answer::Members(members)) => members.view,
            Err(InspectError::NotAllowed { .. }) => None,
            Err(error) => return Err(error.into()),
            Ok(_) => return Err(contact::not_understood()),
        };
        let epoch = |view: Option<&View>| view.map(View::epoch);
        Ok(epoch(now.as_deref()) != epoch(self.view.as_deref()))
    }

    /// Returns whether somebody did not answer when these were found.
    pub(crate) fn is_partial(&self) -> bool {
        let members = self.view.as_ref().map_or(0, |view| view.members().len());
        self.silent_above.is_some() || self.all.len() < members
    }

    /// Returns why `name`, of one of those types, may be held without anybody here telling of it: its root does not answer, or has
    /// started anew and does not know yet. In sentences; none where all is known.
    ///
    /// Whoever may not look at servers is not told how they are, and has no such doubts.
    pub(crate) async fn doubts(
        &mut self,
        types: &[TypeId],
        name: &ResourceKey,
    ) -> Result<Vec<String>, Failure> {
        let mut doubts = Vec::new();
        if let Some(above) = &self.silent_above {
            doubts.push(format!("{above}, which lends it, does not answer"));
        }
        let regs: Vec<u64> = self.all.iter().map(|server| server.reg).collect();
        let (places, silent) = roots(self.view.as_deref(), &regs, types, name);
        doubts.extend(silent);
        for place in places {
            let server = &mut self.all[place];
            let members = match server.asked.ask(Query::Members).await {
                Ok(Answer::Members(members)) => members,
                Err(InspectError::NotAllowed { .. }) => continue,
                Err(error) => return Err(error.into()),
                Ok(_) => return Err(contact::not_understood()),
            };
            if !members.grace.is_zero() || members.standing == Standing::Gathering {
                doubts.push(format!(
                    "{}, which lends it, has just started, or taken over from another: for another {} it may be held \
                     without its knowing",
                    server.name,
                    span(members.grace)
                ));
            }
            doubts.extend(suspension(&members));
        }
        Ok(doubts)
    }

    /// Each by itself.
    pub(crate) fn each(&mut self) -> impl Iterator<Item = &mut ServerConnection> {
        self.all.iter_mut()
    }

    /// All that is called `name`, of whatever type.
    pub(crate) async fn called(&mut self, name: &ResourceKey) -> Result<Vec<Summary>, Failure> {
        let mut found: Vec<Summary> = Vec::new();
        for server in &mut self.all {
            let more = pages::called(&mut server.asked, name).await?;
            let is_new = |summary: &Summary| {
                let is_same = |other: &Summary| {
                    (other.type_id, &other.key) == (summary.type_id, &summary.key)
                };
                !found.iter().any(is_same)
            };
            let more: Vec<_> = more.into_iter().filter(is_new).collect();
            found.extend(more);
        }
        Ok(found)
    }

    /// One resource as its root sees it, if anything is known of it.
    pub(crate) async fn show(
        &mut self,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Result<Option<ResourceView>, Failure> {
        let server = self.root_of(type_id, key)?;
        let query = Query::Show {
            type_id,
            key: key.clone(),
        };
        match server.asked.ask(query).await? {
            Answer::Show(view) => Ok(view),
            _ => Err(contact::not_understood()),
        }
    }

    /// Returns what is called `name`, of every type.
    pub(crate) async fn views(&mut self, name: &ResourceKey) -> Result<Vec<ResourceView>, Failure> {
        let mut views = Vec::new();
        for Summary { type_id, key, .. } in self.called(name).await? {
            // It may have been let go of since it was listed.
            views.extend(self.show(type_id, &key).await?);
        }
        Ok(views)
    }

    /// Returns what goes on at each of them. One that does not know the question is left out.
    pub(crate) async fn top(&mut self, prefix: &[u8], limit: u32) -> Result<Vec<TopView>, Failure> {
        let mut views = Vec::new();
        for server in &mut self.all {
            let prefix = prefix.to_vec();
            match server.asked.ask(Query::Top { prefix, limit }).await? {
                Answer::Top(view) => views.push(*view),
                Answer::Unknown => {}
                _ => return Err(contact::not_understood()),
            }
        }
        Ok(views)
    }

    /// Returns how each of them is.
    pub(crate) async fn statuses(&mut self) -> Result<Vec<StatusView>, Failure> {
        let mut statuses = Vec::new();
        for server in &mut self.all {
            match server.asked.ask(Query::Status).await? {
                Answer::Status(status) => statuses.push(status),
                _ => return Err(contact::not_understood()),
            }
        }
        Ok(statuses)
    }

    /// Says of each that lends nothing, or has started anew and does not know yet what was lent before, that it is so.
    pub(crate) async fn warn_of_caveats(&mut self, output: Output) {
        let mut caveats: Vec<_> = self.on_the_way.clone().into_iter().collect();
        for server in &mut self.all {
            caveats.extend(server.caveat().await);
        }
        for Caveat::Closed(text) | Caveat::Anew(text) in caveats {
            output.notice("rmctl", &text);
        }
    }

    /// Returns what the state of those by way of which `name` is lent has to do with it, if anything.
    pub(crate) async fn caveat_of(
        &mut self,
        type_id: TypeId,
        name: &ResourceKey,
    ) -> Option<Caveat> {
        if self.on_the_way.is_some() {
            return self.on_the_way.clone();
        }
        match self.root_of(type_id, name) {
            Ok(server) => server.caveat().await,
            Err(failure) => Some(Caveat::Closed(failure.error)),
        }
    }

    /// Says goodbye to all.
    pub(crate) async fn close(self) {
        for server in self.all {
            server.asked.close().await;
        }
    }

    fn root_of(
        &mut self,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Result<&mut ServerConnection, Failure> {
        let root = self.view.as_ref().and_then(|view| view.root(type_id, key));
        let Some(root) = root.filter(|_| self.all.len() > 1) else {
            return Ok(&mut self.all[0]);
        };
        let name = String::from_utf8_lossy(&root.name).into_owned();
        let reg = root.reg;
        let found = self.all.iter_mut().find(|server| server.reg == reg);
        found.ok_or_else(|| {
            let error = format_args!("{}, which lends it, does not answer", tame(&name));
            Failure::new(Exit::UNAVAILABLE, error)
                .hint("'rmctl members' tells who is there; try again in a few seconds")
        })
    }
}

impl ServerConnection {
    /// Returns what its state adds to its answers, if anything.
    async fn caveat(&mut self) -> Option<Caveat> {
        match self.asked.ask(Query::Members).await {
            Ok(Answer::Members(members)) => caveat(&members),
            // Nothing is said then: what was asked for has been answered.
            _ => None,
        }
    }
}

fn caveat(members: &MembersView) -> Option<Caveat> {
    let name = tame(&members.node);
    // Of a member that leaves, others take over what it lends.
    let is_leaving = members.standing == Standing::Leaving && members.role != NodeRole::Member;
    if let Some(text) = suspension(members) {
        return Some(Caveat::Closed(text));
    }
    if is_leaving {
        return Some(Caveat::Closed(format!(
            "server {name} is leaving, and lends nothing new: the one that is started in its place will"
        )));
    }
    (!members.grace.is_zero()).then(|| {
        Caveat::Anew(format!(
            "server {name} has just started, or taken over from another: for another {} locks that it does not \
             show may still be held",
            span(members.grace)
        ))
    })
}

/// Says that a server is suspended, and why, if it is.
fn suspension(members: &MembersView) -> Option<String> {
    let coordinator = &members.coordinator;
    let why = match (members.standing, members.role) {
        (Standing::Suspended, NodeRole::Relay) => {
            "it has no session with the server that it borrows from".into()
        }
        (Standing::Suspended, _) if coordinator.last_error.is_empty() => {
            format!(
                "{} does not confirm that it is a member",
                tame(&coordinator.kind)
            )
        }
        (Standing::Suspended, _) => tame(&coordinator.last_error),
        _ => return None,
    };
    let name = tame(&members.node);
    Some(format!(
        "server {name} is suspended and lends nothing: {why}"
    ))
}

/// Says that the first of these servers that answers is suspended, and why, if it is. Fails where none answers.
pub(crate) async fn find_suspension(addresses: &[String]) -> Result<Option<String>, Failure> {
    let (_, mut operator) = contact::open_first(addresses).await?;
    let members = contact::members(&mut operator).await;
    operator.close().await;
    Ok(members.ok().as_ref().and_then(suspension))
}

/// Returns where among the servers with those registrations those are that lend `name`, of one of those types; of those that are
/// not among them it says so.
fn roots(
    view: Option<&View>,
    regs: &[u64],
    types: &[TypeId],
    name: &ResourceKey,
) -> (Vec<usize>, Vec<String>) {
    let Some(view) = view.filter(|view| view.members().len() > 1) else {
        return (vec![0], Vec::new());
    };
    let (mut places, mut silent) = (Vec::new(), Vec::new());
    for &type_id in types {
        let Some(root) = view.root(type_id, name) else {
            silent.push("no member lends it at the moment".into());
            continue;
        };
        match regs.iter().position(|reg| *reg == root.reg) {
            Some(place) => places.push(place),
            None => {
                let name = String::from_utf8_lossy(&root.name);
                silent.push(format!("{name}, which lends it, does not answer"));
            }
        }
    }
    places.sort_unstable();
    places.dedup();
    silent.sort_unstable();
    silent.dedup();
    (places, silent)
}

/// The cluster as a server sees it. Who may look at locks and not at servers is not told, and asks that one alone.
async fn look_around(operator: &mut Operator) -> Result<MembersView, Failure> {
    match contact::members(operator).await {
        Err(failure) if failure.exit == Exit::DENIED => Ok(MembersView {
            node: String::from_utf8_lossy(&operator.welcome().name).into_owned(),
            ..MembersView::default()
        }),
        members => members,
    }
}

/// The addresses to go to for what servers keep, and nobody in the middle of a tree does: past the agent of this machine, if that is
/// what nobody has said otherwise about.
pub(crate) async fn past_agent(endpoints: &[String]) -> Result<Vec<String>, Failure> {
    let mut known = addresses(endpoints)?;
    if endpoints.iter().all(String::is_empty) && agent::found().is_some() {
        let quiet = Output::new(false).quiet();
        let (operator, ..) = look_up(&mut known, &mut None, quiet).await?;
        operator.close().await;
    }
    Ok(known)
}

/// The first server that answers, or the one at the top of the tree in which it is in the middle; and the creditors that
/// are above that one and do not answer.
async fn look_up(
    known: &mut Vec<String>,
    on_the_way: &mut Option<Caveat>,
    output: Output,
) -> Result<(Operator, MembersView, Option<String>), Failure> {
    let (_, mut operator) = contact::open_first(known).await?;
    let mut members = look_around(&mut operator).await?;
    for _ in 0..HOPS_MAX {
        if members.role != NodeRole::Relay || members.creditor.is_empty() {
            break;
        }
        let above: Vec<String> = members.creditor.split(',').map(String::from).collect();
        match contact::open_first(&above).await {
            Ok((_, next)) => {
                *on_the_way = on_the_way.take().or_else(|| caveat(&members));
                operator.close().await;
                operator = next;
                members = look_around(&mut operator).await?;
                *known = above;
            }
            Err(failure) => {
                let text = format!(
                    "{} is in the middle of a tree, and its creditor does not answer, so only what is below it is told \
                     of: {}",
                    tame(&members.node),
                    failure.error
                );
                output.notice("rmctl", &text);
                let above = members.creditor.clone();
                return Ok((operator, members, Some(above)));
            }
        }
    }
    Ok((operator, members, None))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rm_core::view::{Member, MemberState};

    use super::*;

    #[test]
    fn a_name_whose_root_does_not_answer_is_in_doubt_and_the_others_are_not() {
        let member = |name: &str, reg| Member {
            name: name.as_bytes().into(),
            reg,
            address: "127.0.0.1:1".into(),
            weight: 1,
            state: MemberState::Full,
        };
        let members = vec![member("a", 1), member("b", 2)];
        let view = View::new(1, Duration::from_secs(3), members).expect("a view");
        let mut doubts = 0;
        for number in 0..32_u32 {
            let name = ResourceKey::new(&number.to_le_bytes()).expect("a name");
            let is_a = view
                .root(TypeId(1), &name)
                .is_some_and(|root| root.reg == 1);
            let (places, silent) = roots(Some(&view), &[1], &[TypeId(1)], &name);
            assert_eq!((places.is_empty(), silent.is_empty()), (!is_a, is_a));
            doubts += silent.len();
        }
        assert!((1..32).contains(&doubts), "{doubts}");
    }
}
