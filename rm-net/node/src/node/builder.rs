//! The builder of a node, which configures and starts it: alone, as a server, as a member of a cluster, or in the middle of a
//! tree.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rm_core::access::Rules;
use rm_core::id::BadName;
use rm_core::resource::ResourceType;
use rm_core::session::LeaseTerms;
use rm_core::session::lease::{LEASE_DEFAULT, LEASE_MAX, LEASE_MIN};
use rm_process::FixedPath;

use super::Node;
use crate::context::domain::DomainLimits;
use crate::context::types::TypeList;
use crate::error::StartError;
#[cfg(feature = "etcd")]
use crate::etcd::EtcdConfig;
#[cfg(feature = "objects")]
use crate::objects::Participant;
#[cfg(feature = "objects")]
use crate::objects::server::HomeSettings;
use crate::server::ServerLimits;
use crate::sys::executor::{Executor, Threads};
use crate::sys::process_identity::host_name;
#[cfg(feature = "tls")]
use crate::transport::TlsConfig;
use crate::transport::{Address, Listeners, Transport};

mod startup;

/// The settings of a node that is to start.
#[derive(Clone, Debug, Default)]
pub struct NodeBuilder {
    name: Option<String>,
    listen: Vec<String>,
    socket_mode: Option<u32>,
    transport: Transport,
    data_dir: Option<FixedPath>,
    creditors: Vec<String>,
    lease: Option<Duration>,
    domain_limits: DomainLimits,
    limits: ServerLimits,
    #[cfg(feature = "etcd")]
    only_lends: bool,
    window_items: Option<usize>,
    advertise: Option<String>,
    weight: Option<u32>,
    #[cfg(feature = "etcd")]
    etcd: Option<EtcdConfig>,
    rules: Rules,
    types: TypeList,
    threads: Threads,
    #[cfg(feature = "objects")]
    objects: Option<HomeSettings>,
}

impl NodeBuilder {
    /// The node's name: 1 to 255 bytes. By default the host's name.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets who may do what here: see [`Rules`]. Without them everything is allowed to everybody who can connect.
    ///
    /// They are about sessions. What this process asks of its own node is not asked about.
    #[must_use]
    pub fn rules(mut self, rules: Rules) -> Self {
        self.rules = rules;
        self
    }

    /// One more address to listen on, such as `127.0.0.1:7600` or `unix:/run/rm/agent.sock`: see [`Address`]. Port 0 lets
    /// the system choose. Without any: `127.0.0.1:7600`.
    ///
    /// Beyond this machine it listens only where callers have to prove who they are ([`tls`](Self::tls) with authorities
    /// for clients), or where the network is trusted ([`insecure`](Self::insecure)).
    #[must_use]
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen.push(address.into());
        self
    }

    /// Sets who may connect to the Unix sockets it listens on, as the mode of their files: `0o600` by default.
    #[must_use]
    pub const fn socket_mode(mut self, mode: u32) -> Self {
        self.socket_mode = Some(mode);
        self
    }

    /// Speaks TLS over TCP, with whoever calls and with whom it calls.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(mut self, config: TlsConfig) -> Self {
        self.transport = self.transport.tls(config);
        self
    }

    /// Speaks plain text also with other machines. See [`Transport::insecure`].
    #[must_use]
    pub fn insecure(mut self) -> Self {
        self.transport = self.transport.insecure();
        self
    }

    /// Sets how connections are made and accepted, in one: for programs that make several kinds of them.
    #[must_use]
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Makes it a node in the middle of a tree: the root of nothing. It borrows from the server at this address, such as
    /// `10.0.0.1:7600`, lends that on to its own clients, and may use it itself. Several addresses are tried in turn;
    /// all must lead to one server, which may be in the middle of a tree in its turn.
    ///
    /// It needs no data directory, and uses none: over a crash, what it lent is covered by its own lease. Nobody below
    /// it is trusted for longer than it is itself. So when its creditor cannot be reached until its lease runs out,
    /// guards here and below are lost by then. Give it the same lease as the root.
    ///
    /// It starts also where the creditor does not answer yet: requests wait ([`Node::is_connected`]).
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// use rm_net::{Client, Node};
    ///
    /// # let dir = tempfile::tempdir()?;
    /// let root = Node::builder().listen("127.0.0.1:0").data_dir(dir.path()).start().await?;
    /// let root_address = root.local_addr().expect("it listens").to_string();
    /// let rack = Node::builder().listen("127.0.0.1:0").creditor(root_address).start().await?;
    /// let rack_address = rack.local_addr().expect("it listens").to_string();
    ///
    /// let client = Client::connect(&rack_address).await?;
    /// let lock = client.rw_lock("volumes/42");
    /// drop(lock.write().await?);
    /// client.close().await;
    /// assert!(rack.stop().await.is_clean);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn creditor(mut self, address: impl Into<String>) -> Self {
        self.creditors.push(address.into());
        self
    }

    /// Makes it a member of a cluster, whose members agree by way of etcd on who lends what. Each is the root of a share of
    /// all resources, and uses them all.
    ///
    /// A [data directory](Self::data_dir) is of use, but not needed: with it, a restart after a crash need not wait until the
    /// others have noticed the silence of the process before. The directory also lets a restarted
    /// member notice that etcd has lost its data, and wait out the old leases.
    ///
    /// It starts also where etcd does not answer yet: requests wait ([`Node::is_connected`]). All members have the same
    /// [lease](Self::lease), which the first one writes down; one with another does not become a member, and the log says why.
    #[cfg(feature = "etcd")]
    #[must_use]
    pub fn etcd(mut self, config: EtcdConfig) -> Self {
        self.etcd = Some(config);
        self
    }

    /// Sets where other members and clients reach it, such as `10.0.0.1:7600`. By default the address it listens on.
    #[must_use]
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertise = Some(address.into());
        self
    }

    /// Sets this member's share of the resources beside the other members': 1 to 16, and 1 by default.
    #[must_use]
    pub const fn weight(mut self, weight: u32) -> Self {
        self.weight = Some(weight);
        self
    }

    /// Sets where the epoch is kept. Needed for a node that listens, unless it has a [creditor](Self::creditor).
    ///
    /// A relative path is resolved now, so a later change of the working directory has no effect.
    #[must_use]
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(FixedPath::new(path));
        self
    }

    /// Keeps objects in the [data directory](Self::data_dir), in the file `objects.db`, and takes part in transactions:
    /// see [`objects`](crate::objects).
    #[cfg(feature = "objects")]
    #[must_use]
    pub fn objects(mut self) -> Self {
        self.objects.get_or_insert_default();
        self
    }

    /// Allows the node to take over the objects that its data directory keeps under the name
    /// `previous`, which turns `previous:KEY` into `NAME:KEY`.
    ///
    /// Without this, a node does not start on the objects of another name. The call has no effect
    /// once the objects have been renamed. It implies [`objects`](Self::objects).
    #[cfg(feature = "objects")]
    #[must_use]
    pub fn renamed_from(mut self, previous: impl Into<String>) -> Self {
        self.objects.get_or_insert_default().renamed_from = Some(previous.into());
        self
    }

    /// Another node that keeps objects, and its address. A member of a cluster knows the other members without.
    #[cfg(feature = "objects")]
    #[must_use]
    pub fn other_home(mut self, node: impl Into<String>, address: impl Into<String>) -> Self {
        let settings = self.objects.get_or_insert_default();
        settings.homes.push((node.into(), address.into()));
        self
    }

    /// Leaves the objects whose keys begin with `prefix` to somebody else, who takes part in their transactions: see
    /// [`Participant`].
    #[cfg(feature = "objects")]
    #[must_use]
    pub fn participant(mut self, prefix: impl AsRef<[u8]>, participant: impl Participant) -> Self {
        let settings = self.objects.get_or_insert_default();
        let participant = Arc::new(participant);
        settings.participants.add(prefix.as_ref(), participant);
        self
    }

    /// The lease length `L`: 1 s to 1 h, 15 s by default.
    #[must_use]
    pub const fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }

    /// The most locks with any state at the server; requests for more are refused. 4,194,304 by default.
    #[must_use]
    pub const fn resources_max(mut self, count: usize) -> Self {
        self.domain_limits.resources_max = Some(count);
        self
    }

    /// The most resources of one type that exist at the server because one session asked for them; requests for more are
    /// refused. 1,048,576 by default.
    #[must_use]
    pub const fn session_resources_max(mut self, count: usize) -> Self {
        self.domain_limits.session_resources_max = Some(count);
        self
    }

    /// The most requests of all its sessions together that wait at the server; more are refused. 4,194,304 by default. Of
    /// one session 262,144 at most may wait.
    #[must_use]
    pub const fn wants_max(mut self, count: u64) -> Self {
        self.limits.wants_max = Some(count);
        self
    }

    /// The most bytes of a value: at most 65,536, and 1,024 by default. The same at all nodes and clients.
    #[must_use]
    pub const fn value_bytes_max(mut self, bytes: usize) -> Self {
        self.domain_limits.value_bytes_max = Some(bytes);
        self
    }

    /// Sets the largest priority that a request of this process can have.
    pub(crate) const fn priority_max(mut self, priority: Duration) -> Self {
        self.domain_limits.priority_max = Some(priority);
        self
    }

    /// Sets how many messages may wait for a peer's acknowledgement: 262,144 by default. For tests.
    #[doc(hidden)]
    #[must_use]
    pub const fn window_items(mut self, count: usize) -> Self {
        self.window_items = Some(count);
        self
    }

    /// Nobody uses locks by this node itself: where it dies as a member of a cluster, others do not wait for it.
    #[cfg(feature = "etcd")]
    pub(crate) const fn only_lends(mut self) -> Self {
        self.only_lends = true;
        self
    }

    /// Sets how long a new connection has to say hello: 5 s by default. For tests.
    #[doc(hidden)]
    #[must_use]
    pub const fn hello_patience(mut self, patience: Duration) -> Self {
        self.limits.hello_patience = Some(patience);
        self
    }

    /// One more resource type, beside those that this project brings.
    ///
    /// # Panics
    /// If a registered type has the same number.
    #[must_use]
    pub fn register<T: ResourceType>(mut self, resource_type: T) -> Self {
        self.types.register(resource_type);
        self
    }

    pub(crate) fn types(mut self, types: TypeList) -> Self {
        self.types = types;
        self
    }

    /// Starts no threads: the node lives in the runtime of `tokio` in which it is started.
    ///
    /// Then that runtime has to turn, or renewals are not answered and clients lose their locks: what works for long belongs
    /// into `spawn_blocking`. When it ends, the node does too, without a goodbye: requests fail with
    /// [`ShuttingDown`](rm_rwlock::AcquireError::ShuttingDown), and guards of this process are lost.
    #[must_use]
    pub const fn without_thread(mut self) -> Self {
        self.threads = Threads::Present;
        self
    }

    /// A node of this process alone, as [`Node::standalone`]: no network, no files, no lease. What says how to listen is not
    /// used.
    #[must_use]
    pub fn standalone(self) -> Node {
        let name = self.name.unwrap_or_else(host_name);
        Node::alone(&self.types, &name, self.threads)
    }

    /// Starts.
    ///
    /// # Errors
    /// Where an address, the directory, the name or the lease cannot be used, or there are no threads for it.
    pub async fn start(mut self) -> Result<Node, StartError> {
        self.transport
            .fix_socket_paths(self.creditors.iter().chain(&self.listen));
        #[cfg(feature = "objects")]
        if let Some(objects) = &self.objects {
            self.transport
                .fix_socket_paths(objects.homes.iter().map(|(_, address)| address));
        }
        let executor = Executor::for_server(self.threads).map_err(StartError::NoThread)?;
        // There, since its sockets are to wait for what comes there.
        executor.run(self.start_on(executor.clone())).await?
    }

    /// Refuses what cannot start, as far as that is known without the system. Returns the terms of its leases.
    pub(crate) fn check(&self) -> Result<LeaseTerms, StartError> {
        if let Some(name) = &self.name {
            BadName::check(name.as_bytes())?;
        }
        Listeners::parse(&self.listen)?;
        for address in self.creditors.iter().chain(&self.advertise) {
            address.parse::<Address>()?;
        }
        if self.creditors.is_empty() && self.data_dir.is_none() && !self.is_member() {
            return Err(StartError::NoDataDir);
        }
        let lease = self.lease.unwrap_or(LEASE_DEFAULT);
        LeaseTerms::new(lease).map_err(|_| StartError::BadLease {
            given: lease,
            least: LEASE_MIN,
            most: LEASE_MAX,
        })
    }

    /// Returns whether the node is one of several servers.
    const fn is_member(&self) -> bool {
        #[cfg(feature = "etcd")]
        return self.etcd.is_some();
        #[cfg(not(feature = "etcd"))]
        false
    }
}
