//! The script parser, which turns text into steps.
//!
//! The parser is **total**: every input yields either a script or a [`Mistake`], and none causes a
//! panic. Node and request names must be defined before use, so a misspelled name is reported
//! during parsing instead of at run time.

use super::language::Language;
use super::step::{Options, Placed, Rank, Row, Step};
use super::tokens::{Reading, Tokens, list};
use super::{Mistake, SCRIPT_BYTES_MAX, Script};
use crate::credit::Credit;
use crate::id::GroupId;
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::runtime::WaitMode;
use crate::testing::cluster::ROOT;
use crate::testing::explore::{NODES_MAX, Tree};

/// Parses a script.
pub(super) fn parse<T: ResourceType>(
    language: &Language<T>,
    text: &str,
) -> Result<Script<T>, Mistake> {
    let mistake = |line, what| Mistake {
        line,
        text: text.lines().nth(line - 1).unwrap_or_default().into(),
        what,
    };
    if text.len() > SCRIPT_BYTES_MAX {
        let what =
            format!("a script has at most {SCRIPT_BYTES_MAX} bytes; split it into several scripts");
        return Err(mistake(1, what));
    }
    let mut parser = Parser {
        language,
        line: 1,
        tree: None,
        policy: None,
        requests: Vec::new(),
        groups: Vec::new(),
        steps: Vec::new(),
    };
    for (index, line) in text.lines().enumerate() {
        parser.line = index + 1;
        let line = line.split('#').next().unwrap_or_default();
        for step in line
            .split(';')
            .map(str::trim)
            .filter(|step| !step.is_empty())
        {
            let read = parser.step(Tokens::new(step));
            read.map_err(|what| mistake(index + 1, what))?;
        }
    }
    let Parser {
        tree,
        policy,
        requests,
        steps,
        line,
        ..
    } = parser;
    let tree = tree.ok_or_else(|| mistake(line, NO_TREE.into()))?;
    Ok(Script {
        resource_type: language.resource_type().clone(),
        text: text.into(),
        tree,
        policy: policy.unwrap_or(Policy::Exact),
        requests,
        steps,
    })
}

const NO_TREE: &str = "a script begins with its nodes: `tree T; A, B < T`";

/// The parser state for a partially parsed script.
pub(super) struct Parser<'a, T: ResourceType> {
    pub(super) language: &'a Language<T>,
    line: usize,
    tree: Option<Tree>,
    policy: Option<Policy>,
    /// The names of the requests made so far.
    requests: Vec<String>,
    groups: Vec<String>,
    steps: Vec<Placed<T>>,
}

/// The nodes or requests that a step or expectation refers to, identified by number.
pub(super) enum Subjects {
    Nodes(Vec<usize>),
    Requests(Vec<usize>),
}

impl<T: ResourceType> Parser<'_, T> {
    fn step(&mut self, mut tokens: Tokens<'_>) -> Reading<()> {
        let first = tokens.peek().unwrap_or_default();
        match first {
            "tree" => self.plant(&mut tokens)?,
            "policy" => self.choose(&mut tokens)?,
            "settle" => {
                tokens.next();
                self.push(Step::Settle)?;
            }
            "deliver" => self.deliver(&mut tokens)?,
            "expect" => {
                tokens.next();
                self.expectations(&mut tokens)?;
            }
            _ if first.starts_with(|c: char| c.is_ascii_digit()) => {
                let duration = tokens.duration()?;
                if !tokens.take("pass") && !tokens.take("passes") {
                    return Err(format!("`pass` is expected {}", tokens.place()));
                }
                self.push(Step::Pass(duration))?;
            }
            _ => self.named(&mut tokens)?,
        }
        tokens.end()
    }

    /// Parses a step that starts with names.
    fn named(&mut self, tokens: &mut Tokens<'_>) -> Reading<()> {
        let mut names = vec![tokens.name("a step")?];
        while tokens.take(",") || tokens.take("and") {
            names.push(tokens.name("a name")?);
        }
        match tokens.peek() {
            Some("<") => self.link(&names, tokens),
            Some("at") => self.acquire(&names, tokens),
            Some(":") => self.ledger_row(&names, tokens),
            _ => match self.subjects(&names)? {
                Subjects::Nodes(nodes) => self.at_nodes(&nodes, tokens),
                Subjects::Requests(requests) => self.of_requests(&requests, tokens),
            },
        }
    }

    fn plant(&mut self, tokens: &mut Tokens<'_>) -> Reading<()> {
        tokens.next();
        let root = tokens.name("the name of the root")?;
        if self.tree.is_some() {
            return Err("a script can have only one `tree` step".into());
        }
        self.tree = Some(Tree::rooted(root));
        Ok(())
    }

    /// Parses `A, B < T`, which makes `A` and `B` debtors of `T`.
    fn link(&mut self, names: &[&str], tokens: &mut Tokens<'_>) -> Reading<()> {
        tokens.next();
        let creditor = tokens.name("the name of the creditor")?;
        let creditor = self.node(creditor)?;
        if !self.steps.is_empty() {
            return Err("nodes must be declared before the first step".into());
        }
        for name in names {
            self.check_unused(name)?;
            let tree = self.tree.take().ok_or(NO_TREE)?;
            if tree.len() >= NODES_MAX {
                return Err(format!("a tree has at most {NODES_MAX} nodes"));
            }
            self.tree = Some(tree.with(name, creditor));
        }
        Ok(())
    }

    fn choose(&mut self, tokens: &mut Tokens<'_>) -> Reading<()> {
        tokens.next();
        let policy = if tokens.take("exact") {
            Policy::Exact
        } else if tokens.take("max") {
            Policy::Max
        } else if tokens.take("slice") {
            let parts = tokens.number()?;
            let parts = u32::try_from(parts).ok().filter(|&parts| parts > 0);
            Policy::slice(parts.ok_or("the slice divisor must be between 1 and 4294967295")?)
        } else {
            let place = tokens.place();
            return Err(format!("`exact`, `slice 16` or `max` is expected {place}"));
        };
        if self.policy.is_some() || !self.steps.is_empty() {
            return Err("a script can set the policy only once, before the first step".into());
        }
        self.policy = Some(policy);
        Ok(())
    }

    fn deliver(&mut self, tokens: &mut Tokens<'_>) -> Reading<()> {
        tokens.next();
        if tokens.take("all") {
            return self.push(Step::DeliverAll);
        }
        let from = tokens.name("`all`, or the node that sent the message,")?;
        tokens.expect("->")?;
        let to = tokens.name("the node to which the message goes")?;
        let (from, to) = (self.node(from)?, self.node(to)?);
        self.push(Step::Deliver { from, to })
    }

    /// Parses a request, such as `A at L: try read older than B`.
    fn acquire(&mut self, names: &[&str], tokens: &mut Tokens<'_>) -> Reading<()> {
        tokens.next();
        let node = tokens.name("the name of a node")?;
        let node = self.node(node)?;
        tokens.expect(":")?;
        let (ask, wait_mode) = self.ask_with_wait_mode(tokens)?;
        let options = self.options(wait_mode, tokens)?;
        for name in names {
            self.check_unused(name)?;
            self.requests.push((*name).into());
            let ask = ask.clone();
            self.push(Step::Acquire { node, ask, options })?;
        }
        Ok(())
    }

    /// Parses what a request asks for and how long it may wait, such as `try write` or
    /// `write within 5 s`.
    fn ask_with_wait_mode(&self, tokens: &mut Tokens<'_>) -> Reading<(T::Level, WaitMode)> {
        let tries = tokens.take("try");
        let ask = self.language.ask(tokens)?;
        let wait_mode = match (tries, tokens.take("within")) {
            (true, true) => {
                return Err("a `try` does not wait; remove either `try` or `within`".into());
            }
            (true, false) => WaitMode::Try,
            (false, true) => WaitMode::AtMost(tokens.duration()?),
            (false, false) => WaitMode::Forever,
        };
        Ok((ask, wait_mode))
    }

    /// Parses the options that follow the requested amount. Each option may appear at most once.
    fn options(&mut self, wait_mode: WaitMode, tokens: &mut Tokens<'_>) -> Reading<Options> {
        let rank = self.rank(tokens)?;
        let group = if tokens.take("in") {
            tokens.expect("group")?;
            Some(self.group(tokens.name("the name of a group")?))
        } else {
            None
        };
        let yields_within = if tokens.take("giving") {
            tokens.expect("way")?;
            tokens.expect("within")?;
            Some(tokens.duration()?)
        } else {
            None
        };
        Ok(Options {
            patience: wait_mode,
            rank,
            group,
            gives_way: yields_within,
        })
    }

    fn rank(&self, tokens: &mut Tokens<'_>) -> Reading<Rank> {
        if tokens.take("older") {
            tokens.expect("than")?;
            let other = tokens.name("the name of a request")?;
            return self.request(other).map(Rank::OlderThan);
        }
        if tokens.take("as") {
            tokens.expect("old")?;
            tokens.expect("as")?;
            let other = tokens.name("the name of a request")?;
            return self.request(other).map(Rank::AsOldAs);
        }
        Ok(Rank::Youngest)
    }

    /// Returns the ID of a group, creating the group on first use.
    fn group(&mut self, name: &str) -> GroupId {
        let known = self.groups.iter().position(|known| known == name);
        let index = known.unwrap_or_else(|| {
            self.groups.push(name.into());
            self.groups.len() - 1
        });
        GroupId(index as u64)
    }

    fn of_requests(&mut self, requests: &[usize], tokens: &mut Tokens<'_>) -> Reading<()> {
        match tokens.next().map(singular) {
            Some("cancel") => self.push_each(requests, Step::Cancel),
            Some("convert") => {
                tokens.expect("to")?;
                let (to, wait_mode) = self.ask_with_wait_mode(tokens)?;
                self.push_each(requests, |request| Step::Convert {
                    request,
                    to: to.clone(),
                    patience: wait_mode,
                })
            }
            Some("reduce") => {
                tokens.expect("to")?;
                let keep = self.language.amount(tokens)?;
                self.push_each(requests, |request| Step::Reduce {
                    request,
                    keep: keep.clone(),
                })
            }
            Some("release") => self.push_each(requests, Step::Release),
            _ => {
                let verbs = "`releases`, `cancels`, `converts to` or `reduces to`";
                Err(format!(
                    "a request is followed by {verbs}, or by `at` where it is made"
                ))
            }
        }
    }

    fn at_nodes(&mut self, nodes: &[usize], tokens: &mut Tokens<'_>) -> Reading<()> {
        match tokens.next().map(singular) {
            Some("cache") => {
                let credit = self.language.amount(tokens)?;
                self.push_each(nodes, |node| Step::Cache {
                    node,
                    credit: credit.clone(),
                })
            }
            Some("lose") => {
                tokens.expect("its")?;
                tokens.expect("session")?;
                if nodes.contains(&ROOT) {
                    return Err("the root has no creditor, so it has no session to lose".into());
                }
                self.push_each(nodes, Step::LoseSession)
            }
            Some("return") => {
                tokens.expect("spare")?;
                self.push_each(nodes, Step::ReturnSpare)
            }
            Some("shut") => {
                tokens.expect("down")?;
                self.push_each(nodes, Step::ShutDown)
            }
            Some("wind") => {
                tokens.expect("up")?;
                self.push_each(nodes, Step::GracefulShutdown)
            }
            _ => {
                let verbs = "`caches`, `returns spare`, `loses its session`, `shuts down`, `winds up` or `<`";
                Err(format!("a node is followed by {verbs}"))
            }
        }
    }

    fn push_each(&mut self, subjects: &[usize], step: impl Fn(usize) -> Step<T>) -> Reading<()> {
        subjects
            .iter()
            .try_for_each(|&subject| self.push(step(subject)))
    }

    /// Parses an additional node's credit balances in `expect books`, such as
    /// `T: cached all - 2 read, lent 2 read`.
    fn ledger_row(&mut self, names: &[&str], tokens: &mut Tokens<'_>) -> Reading<()> {
        let [name] = names else {
            return Err("a `books` row must name exactly one node".into());
        };
        let row = self.row(name, tokens)?;
        match self.steps.last_mut().map(|placed| &mut placed.step) {
            Some(Step::Books(rows)) if rows.iter().any(|known| known.node == row.node) => {
                Err(format!("`{name}` already has a row"))
            }
            Some(Step::Books(rows)) => {
                rows.push(row);
                Ok(())
            }
            _ => Err(format!(
                "write `{name} at NODE: AMOUNT` to make a request, or `expect books` before \
                 the first ledger row"
            )),
        }
    }

    /// Parses one node's expected credit balances, starting at the colon after the node name.
    pub(super) fn row(&self, name: &str, tokens: &mut Tokens<'_>) -> Reading<Row<T::Credit>> {
        tokens.expect(":")?;
        let (mut cached, mut held, mut lent) = (None, None, None);
        loop {
            let place = match tokens.next() {
                Some("cached") => &mut cached,
                Some("held") => &mut held,
                Some("lent") => &mut lent,
                _ => return Err("expected `cached`, `held` or `lent` in a `books` row".into()),
            };
            if place.replace(self.language.amount(tokens)?).is_some() {
                return Err(
                    "a `books` row can list each of `cached`, `held` and `lent` only once".into(),
                );
            }
            if !tokens.take(",") {
                break;
            }
        }
        Ok(Row {
            node: self.node(name)?,
            cached: cached.unwrap_or_else(T::Credit::empty),
            held: held.unwrap_or_else(T::Credit::empty),
            lent: lent.unwrap_or_else(T::Credit::empty),
        })
    }

    pub(super) fn push(&mut self, step: Step<T>) -> Reading<()> {
        if self.tree.is_none() {
            return Err(NO_TREE.into());
        }
        let line = self.line;
        self.steps.push(Placed { line, step });
        Ok(())
    }

    pub(super) fn subjects(&self, names: &[&str]) -> Reading<Subjects> {
        let is_node = |name: &&str| {
            self.tree
                .as_ref()
                .and_then(|tree| tree.find(name))
                .is_some()
        };
        if names.iter().all(is_node) {
            let nodes = names.iter().map(|name| self.node(name));
            return nodes.collect::<Reading<_>>().map(Subjects::Nodes);
        }
        let requests = names.iter().map(|name| self.request(name));
        requests.collect::<Reading<_>>().map(Subjects::Requests)
    }

    fn node(&self, name: &str) -> Reading<usize> {
        let tree = self.tree.as_ref().ok_or(NO_TREE)?;
        let known = (0..tree.len()).map(|node| tree.name(node));
        tree.find(name)
            .ok_or_else(|| format!("`{name}` is not a node; the nodes are {}", list(known)))
    }

    pub(super) fn request(&self, name: &str) -> Reading<usize> {
        let known = self.requests.iter().map(String::as_str);
        let found = self.requests.iter().position(|known| known == name);
        found.ok_or_else(|| {
            format!(
                "`{name}` is not a known request; the requests are {}",
                list(known)
            )
        })
    }

    fn check_unused(&self, name: &str) -> Reading<()> {
        let is_node = self
            .tree
            .as_ref()
            .and_then(|tree| tree.find(name))
            .is_some();
        if is_node || self.request(name).is_ok() {
            return Err(format!("the name `{name}` is already in use"));
        }
        Ok(())
    }
}

/// Strips a verb's trailing `s`, so that `releases` and `release` are equivalent.
pub(super) fn singular(verb: &str) -> &str {
    verb.strip_suffix('s').unwrap_or(verb)
}
