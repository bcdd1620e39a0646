//! Counts what a cluster does for a large fleet of clients that hold locks.
//!
//! The domains, lenders, sessions and encoding are the production code. The views come from a
//! script, because the traffic with etcd does not depend on the clients. The network runs in
//! lockstep, so the time that an event takes is its longest chain of round trips. TCP and TLS are
//! not counted.
//!
//! The program fails if a client loses a lock, or if a count grows faster than the number of
//! clients.

mod client;
mod host;
mod member;
mod network;

use std::sync::Arc;
use std::time::Duration;

use rm_bench::table;
use rm_core::view::{Member, MemberState, View};

use self::client::Client;
use self::member::Server;
use self::network::{Address, HOP, Network, Traffic};

const LEASE: Duration = Duration::from_secs(15);

/// The time from the death of a member to the view without it.
const EVICTION: Duration = Duration::from_secs(5);

/// The numbers of clients. Each is ten times its predecessor.
const FLEETS: [usize; 3] = [100, 1_000, 10_000];

/// The factor by which a count may grow for ten times the clients. The excess covers the uneven
/// distribution of names.
const GROWTH_MAX: f64 = 10.3;

/// An event, and the function that simulates it and returns its round trips.
type Event = (&'static str, fn(&mut Fleet) -> u64);

const EVENTS: [Event; 3] = [
    ("All clients start", Fleet::start_clients),
    ("A rolling restart", Fleet::restart_members),
    ("A member dies", Fleet::kill_member),
];

pub(crate) fn print_table() {
    table::print_header(
        "| members | clients | event | messages | bytes, busiest member link | bytes, busiest client link | round trips |",
    );
    for members in [3, 9] {
        let mut smaller: Option<[[u64; 4]; 3]> = None;
        for clients in FLEETS {
            let mut fleet = Fleet::new(members, clients);
            let counts = EVENTS.map(|(name, event)| {
                let counts = fleet.measure(event);
                let cells = counts.map(|count| count.to_string()).join(" | ");
                println!("| {members} | {clients} | {name} | {cells} |");
                counts
            });

            let pairs = smaller
                .iter()
                .flatten()
                .flatten()
                .zip(counts.as_flattened());
            for (&before, &count) in pairs {
                assert!(
                    count as f64 <= GROWTH_MAX * before as f64,
                    "{before} has grown to {count}"
                );
            }
            smaller = Some(counts);
        }
    }
}

struct Fleet {
    network: Network,
    view: Arc<View>,
    servers: Vec<Server>,
    clients: Vec<Client>,
}

impl Fleet {
    /// Starts a cluster. Its clients have no view yet.
    fn new(members: usize, clients: usize) -> Self {
        let network = Network::default();
        let members: Vec<_> = (0..members)
            .map(|index| member(index, index as u64 + 1))
            .collect();
        let mut fleet = Self {
            view: Arc::new(View::new(0, LEASE, Vec::new()).expect("a valid view")),
            servers: members
                .iter()
                .map(|member| Server::new(member, &network))
                .collect(),
            clients: (0..clients)
                .map(|index| Client::new(index, &network))
                .collect(),
            network,
        };
        fleet.publish(members);
        fleet.pass(Duration::from_secs(1));
        fleet
    }

    /// Returns the messages of `event`, the bytes on the busiest links, and the round trips.
    fn measure(&mut self, event: fn(&mut Self) -> u64) -> [u64; 4] {
        self.network.traffic = Traffic::default();
        let round_trips = event(self);
        let traffic = &self.network.traffic;
        let counts = [
            traffic.messages,
            traffic.member_link_max(),
            traffic.client_link_max(),
            round_trips,
        ];

        // A loan that no root has confirmed would expire within one lease.
        self.pass(LEASE + LEASE / 8);
        assert!(
            self.clients.iter().all(Client::holds_all),
            "a client has lost a lock"
        );
        counts
    }

    fn start_clients(&mut self) -> u64 {
        for client in &mut self.clients {
            client.start(&self.view, &mut self.network);
        }
        self.run_until(|fleet| fleet.clients.iter().all(Client::holds_all))
    }

    /// Drains and restarts each member. Returns the round trips of the slowest view change.
    fn restart_members(&mut self) -> u64 {
        let mut longest = 0;
        for index in 0..self.servers.len() {
            let old = self.servers[0].id();
            let mut members = self.view.members().to_vec();
            let position = members.iter().position(|member| member.id() == old);
            let position = position.expect("a running server is a member");

            members[position].state = MemberState::Leaving;
            longest = longest.max(self.change_view(members.clone()));
            self.run_until(|fleet| fleet.servers[0].lender.is_handed_over());

            self.servers.remove(0);
            members.remove(position);
            longest = longest.max(self.change_view(members.clone()));

            let new = member(index, u64::from(self.view.epoch()) + 100);
            self.servers.push(Server::new(&new, &self.network));
            members.push(new);
            longest = longest.max(self.change_view(members));
        }
        longest
    }

    /// Kills a member. The counts start with its eviction.
    fn kill_member(&mut self) -> u64 {
        let dead = self.servers.remove(0).id();
        self.pass(EVICTION);
        self.network.traffic = Traffic::default();

        let mut members = self.view.members().to_vec();
        members.retain(|member| member.id() != dead);
        self.change_view(members)
    }

    /// Returns the round trips until every root has confirmed all claims, and withholds nothing.
    fn change_view(&mut self, members: Vec<Member>) -> u64 {
        self.publish(members);
        let round_trips = self.run_until(|fleet| {
            let (now, epoch) = (fleet.network.now(), fleet.view.epoch());
            let has_recovered =
                |server: &Server| server.lender.is_active() && server.lender.grace(now).is_zero();
            fleet.servers.iter().all(has_recovered)
                && fleet.clients.iter().all(|client| client.has_claimed(epoch))
        });

        // The borrower lists of the new view belong to its cost.
        self.pass(Duration::from_secs(2));
        round_trips
    }

    fn publish(&mut self, members: Vec<Member>) {
        let view = View::new(self.view.epoch() + 1, LEASE, members).expect("a valid view");
        self.view = Arc::new(view.founded_in(1));
        for server in &mut self.servers {
            server.adopt(&self.view, &mut self.network);
        }
    }

    fn pass(&mut self, duration: Duration) {
        (0..duration.as_nanos() / HOP.as_nanos()).for_each(|_| self.step());
    }

    /// Returns the round trips until `is_done` returns `true`.
    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> u64 {
        let mut hops: u64 = 0;
        while !is_done(self) {
            assert!(HOP * (hops as u32) < LEASE, "an event outlasts the lease");
            self.step();
            hops += 1;
        }
        hops.div_ceil(2)
    }

    /// Delivers the packets of one hop, and lets every node respond.
    fn step(&mut self) {
        let network = &mut self.network;
        for flight in network.advance() {
            match flight.to {
                Address::Client(index) => self.clients[index].receive(flight, network),
                Address::Member(id) => {
                    if let Some(server) = self.servers.iter_mut().find(|server| server.id() == id) {
                        server.receive(flight, network);
                    }
                }
            }
        }

        self.servers
            .iter_mut()
            .for_each(|server| server.work(network));
        self.clients
            .iter_mut()
            .for_each(|client| client.work(network));
    }
}

fn member(index: usize, reg: u64) -> Member {
    Member {
        name: format!("n{index}").into(),
        reg,
        address: format!("10.0.0.{index}:7600"),
        state: MemberState::Full,
        weight: 1,
    }
}
