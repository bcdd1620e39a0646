//! Starts a client from its builder, and waits for its first session.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rm_core::driver::Driver;
use rm_core::id::BadName;
use rm_core::lease::{LEASE_MAX, LEASE_MIN};
use rm_core::runtime::{Domain, DomainSettings, Role};
use rm_protocol::session::Ticket;
use rm_protocol::session::packet::{HelloOptions, Predecessor};

use super::{ClientBuilder, ClientBuilderExt as _, ClientStartup};
use crate::client::exit::return_credit_at_exit;
use crate::client::{Client, ClientBackend, ClientSessions, DEFAULT_ENDPOINT};
use crate::context::client_options::ClientOptions;
use crate::context::domain::{DomainLimits, start};
use crate::context::promises::Proxy;
use crate::context::{NodeContext, borrower_name, in_process, maintenance};
use crate::data_dir::state_file::ClientStateFile;
use crate::error::ConnectError;
#[cfg(feature = "txn")]
use crate::objects::ObjectClient;
#[cfg(feature = "txn")]
use crate::objects::operation::PendingBegins;
use crate::sys::executor::{Executor, Threads};
use crate::sys::exit_proof::ExitProof;
use crate::sys::os::socket::Socket;
use crate::sys::process_identity::{fresh_ticket, host_name};
use crate::transport::Address;
use crate::transport::discovery::Endpoints;
use crate::upstream::cluster_sessions::ClusterSessions;
use crate::upstream::supervisor::ClientPhase;

/// How often to try again to lock a state file that is in use.
const STATE_FILE_RETRY: Duration = Duration::from_millis(20);
/// How long a client that could not connect may take to withdraw its prefetches.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a client that starts without a server waits for a refusal of its settings.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(250);

impl ClientBuilder {
    /// Creates a client that needs no server, like [`Client::in_process`]. Only the name, the
    /// registered types and [`without_thread`](Self::without_thread) apply.
    #[must_use]
    pub fn in_process(self) -> Client {
        let name = self.name.unwrap_or_else(default_name);
        let (context, domain) = in_process::start(&self.types, &name, self.threads);
        let backend = ClientBackend::InProcess(context);
        Client::new(domain, backend)
    }

    /// Creates a client that holds locks for others, as the incarnation that `ticket` identifies.
    /// The client has no session yet.
    pub(crate) async fn create_proxy(
        self,
        proxy: Proxy,
        ticket: Ticket,
    ) -> Result<Client, ConnectError> {
        let builder = self.reclaim_on_exit(false).without_exit_handler();
        builder.create(Some(proxy), ticket).await
    }

    async fn create(
        mut self,
        proxy: Option<Proxy>,
        ticket: Ticket,
    ) -> Result<Client, ConnectError> {
        let name = self.name.take().unwrap_or_else(default_name);
        BadName::check(name.as_bytes())?;
        // A proxy is named after its relay, whose name is already escaped.
        let name = match proxy {
            Some(_) => name,
            None => borrower_name(name),
        };
        let endpoints = self.checked_endpoints()?;
        let executor = match &proxy {
            Some(proxy) => proxy.executor.clone(),
            None => Executor::for_client(self.threads).map_err(|error| {
                let why = error.to_string();
                ConnectError::NoThread { why }
            })?,
        };
        let context = NodeContext::with_ticket(&name, executor, ticket);
        let _ = context.client.set(self.options(&context, proxy).await?);
        if self.caches() {
            let borrower = &context.node_state.borrower;
            borrower.prefetch(self.prefetches.clone(), self.uses_only_prefetches);
        }
        if self.reads_on_runtime && self.threads == Threads::Own && Socket::CAN_REGISTER {
            let reads_directly = &context.node_state.reads_directly;
            reads_directly.store(true, Ordering::Relaxed);
        }
        self.transport
            .spawn_reloader(&context.executor, &context.ended);
        let domain = self.start_domain(&context);
        if self.has_exit_handler {
            return_credit_at_exit(&context, self.threads);
        }
        #[cfg(feature = "txn")]
        let objects = ObjectClient::new(
            self.transport.clone(),
            endpoints.clone(),
            context.executor.clone(),
        );
        let (cluster, phase) =
            ClusterSessions::new(Arc::clone(&context), self.transport, endpoints, None);
        let backend = ClientBackend::Network(ClientSessions {
            context,
            cluster,
            phase,
            #[cfg(feature = "txn")]
            objects,
            #[cfg(feature = "txn")]
            pending_begins: PendingBegins::default(),
        });
        Ok(Client::new(domain, backend))
    }

    /// Returns the client's endpoints, and prepares the transport for them.
    fn checked_endpoints(&mut self) -> Result<Endpoints, ConnectError> {
        let endpoints = match self.startup {
            ClientStartup::FromEnvironment => self.read_environment()?,
            ClientStartup::Connected if self.endpoints.is_empty() => {
                vec![DEFAULT_ENDPOINT.into()].into()
            }
            ClientStartup::Connected => self.endpoints.clone().into(),
        };

        let addresses = endpoints.current();
        for address in addresses.iter() {
            address.parse::<Address>()?;
        }
        self.transport.fix_socket_paths(addresses.iter());
        Ok(endpoints)
    }

    pub(super) async fn establish(self) -> Result<Client, ConnectError> {
        let (startup, has_prefetches) = (self.startup, !self.prefetches.is_empty());
        let timeout = match startup {
            ClientStartup::Connected => self.connect_timeout,
            ClientStartup::FromEnvironment => self.connect_timeout.min(REFUSAL_TIMEOUT),
        };
        let client = self.create(None, fresh_ticket()).await?;
        let sessions = client.sessions("connect");
        let (executor, mut phase) = (sessions.context.executor.clone(), sessions.phase.clone());
        if startup == ClientStartup::FromEnvironment {
            sessions.name_endpoints_in_errors();
        }
        executor.spawn(Arc::clone(&sessions.cluster).run());
        let ready = phase.wait_for(ClientPhase::is_decided);
        let outcome = match executor.within(timeout, ready).await {
            Some(Ok(phase)) => phase.clone(),
            Some(Err(_)) => ClientPhase::Closed,
            None if client.is_inherited() => ClientPhase::Closed,
            None => sessions.phase.borrow().clone(),
        };

        if startup == ClientStartup::FromEnvironment && !outcome.is_decided() {
            sessions.cluster.check_services_once_connected();
            return Ok(client);
        }

        // The end of the sessions erases their refusals.
        let stray_server = sessions.cluster.stray_server();

        // The process may exit right after the error, and its prefetches would block others.
        if has_prefetches && matches!(outcome, ClientPhase::Connecting { .. }) {
            sessions.context.stopping.cancel();
            let ended = sessions.context.ended.cancelled();
            executor.within(WITHDRAWAL_TIMEOUT, ended).await;
        }

        match outcome {
            ClientPhase::Connected { .. } => {
                let cluster = Arc::clone(&sessions.cluster);
                let looked = executor.run(cluster.check_services()).await;
                looked.unwrap_or(Ok(())).map(|()| client)
            }
            ClientPhase::Connecting {
                refused: Some(error),
                ..
            } => Err(error),
            ClientPhase::Connecting { last, .. } => {
                let endpoints = sessions.cluster.endpoints().join(",");
                let unreachable = ConnectError::Unreachable { endpoints, last };
                Err(stray_server.unwrap_or(unreachable))
            }
            ClientPhase::Closed => {
                let closed = Err(ConnectError::Closed);
                Driver::of(&client.domain).delay_at_exit(closed).await
            }
        }
    }

    async fn options(
        &self,
        context: &NodeContext,
        proxy: Option<Proxy>,
    ) -> Result<ClientOptions, ConnectError> {
        let (least, most) = (LEASE_MIN, LEASE_MAX);
        if let Some(given) = self.lease.filter(|lease| !(least..=most).contains(lease)) {
            return Err(ConnectError::BadLease { given, least, most });
        }
        let state_file = match &self.state_file {
            Some(path) => Some(self.take_state_file(path, context).await?),
            None => None,
        };
        let predecessors = state_file.as_ref().map(|file| file.predecessors.clone());
        Ok(ClientOptions {
            hello: HelloOptions {
                lease: self.lease,
                predecessors: predecessors.unwrap_or_default(),
                ..HelloOptions::default()
            },
            caches: self.caches(),
            exit_proof: Arc::new(Mutex::new(self.exit_proof.clone())),
            state_file: Mutex::new(state_file),
            proxy: proxy.map(Arc::new),
        })
    }

    async fn take_state_file(
        &self,
        path: &Path,
        context: &NodeContext,
    ) -> Result<ClientStateFile, ConnectError> {
        // The file lock ends with this process, so it can replace only a proof of that exit.
        let own = matches!(self.exit_proof, Some(ExitProof::OwnProcess)).then_some(Predecessor {
            node: context.incarnation.node,
            ticket: context.ticket,
        });
        let started = Instant::now();
        let why = loop {
            match ClientStateFile::try_take(path, own) {
                Ok(Some(file)) => return Ok(file),
                Ok(None) if started.elapsed() < self.connect_timeout => {
                    context.executor.pause(STATE_FILE_RETRY).await;
                }
                Ok(None) => break "another client or its forked child has locked it; stop that process, or give \
                           each client its own file".into(),
                Err(error) if cfg!(windows) => break format!("{error}; do not set `state_file`"),
                Err(error) => break format!("{error}; choose a new file in a writable directory"),
            }
        };
        let path = path.into();
        Err(ConnectError::StateFile { path, why })
    }

    fn caches(&self) -> bool {
        self.cache_for != Some(Duration::ZERO)
    }

    /// Creates the client's domain and starts its timer task.
    fn start_domain(&self, context: &Arc<NodeContext>) -> Domain {
        let limits = DomainLimits {
            value_bytes_max: self.value_bytes_max,
            // A proxy backdates the requests that it has taken over, so that they keep their places.
            priority_max: context.proxy().map(|_| Duration::MAX),
            ..DomainLimits::default()
        };
        let mut settings = limits.settings(context);
        settings.owner.caches = self.caches();
        let idle_time = self.cache_for.filter(|_| self.caches());
        settings.idle_time = idle_time.or(settings.idle_time);
        settings.first_use_time = self
            .cache_for
            .is_none()
            .then_some(DomainSettings::FIRST_USE_TIME);
        let domain = start(context, settings, Role::Debtor, &self.types);
        match idle_time {
            Some(idle_time) => maintenance::run_for_cache(context, idle_time),
            None => maintenance::run_for_client(context),
        }
        domain
    }
}

fn default_name() -> String {
    format!("{}/{}", host_name(), std::process::id())
}
