//! Checks that individually valid settings are consistent with each other, and derives the startup
//! plan from them.
//!
//! This module has no side effects. It only reads the files that the settings refer to, such as the
//! password and rules files. Each error names the setting to change.

use std::ffi::OsString;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::{env, io};

use rm_core::access::Rules;
use rm_node::error::StartError;
#[cfg(feature = "etcd")]
use rm_node::etcd::{CoordinatorError, EtcdConfig, EtcdTls};
#[cfg(feature = "rustls")]
use rm_node::internal::TlsConfigExt as _;
use rm_node::internal::{TransportExt as _, TypeList};
use rm_node::transport::{Address, Transport};
#[cfg(all(feature = "etcd", feature = "rustls"))]
use rm_node::{TlsConfig, TlsFiles};

use super::settings::DaemonSettings;
use super::{values, warnings};
use crate::args::{Rmd, agent};
use crate::io::exit::Failure;
#[cfg(feature = "http")]
use crate::rmd::http::Certificates;
use crate::rmd::rules::{self, RuleContext};

const LOG_TARGET: &str = "rm_net::cli::serve::plan";

/// The startup plan, derived from a consistent set of settings.
pub(super) struct ServePlan {
    /// The data directory. A standalone server stores its epoch there. A cluster member stores
    /// state that shortens its recovery after a crash.
    pub(super) data_dir: Option<PathBuf>,
    pub(super) coordinator: Coordinator,
    /// The transport for outgoing and incoming connections.
    pub(super) transport: Transport,
    /// The access rules.
    pub(super) rules: Rules,
    /// Warnings about settings that have no effect or probably do not do what was intended.
    pub(super) setting_warnings: Vec<String>,
    /// Warnings about rules that cannot match anything.
    pub(super) rule_warnings: Vec<String>,
    /// The TLS files for etcd, as loaded when the plan was created.
    #[cfg(all(feature = "etcd", feature = "rustls"))]
    etcd_files: Option<TlsConfig>,
}

impl ServePlan {
    /// Derives the plan from the settings.
    ///
    /// # Errors
    ///
    /// Fails if the settings are inconsistent, or if the password file or rules file cannot be
    /// used.
    pub(super) fn of(settings: &DaemonSettings, types: &TypeList) -> Result<Self, Failure> {
        let args = &settings.args;
        values::check(settings)?;
        let transport = transport(settings)?;
        if !transport.is_open_to_untrusted_peers() {
            settings.locate("listen", refuse_untrusted(&args.listen))?;
        }
        settings.locate("listen", reject_address_conflicts(&args.listen, &[]))?;
        #[cfg(target_os = "linux")]
        if args.serving.dlm {
            let socket = format!("unix:{}", args.serving.dlm_socket.display());
            let checked = reject_address_conflicts(&args.listen, &[("dlm-socket", &socket)]);
            settings.locate("dlm-socket", checked)?;
        }
        #[cfg(feature = "http")]
        check_http_addresses(settings)?;
        let checked = agent::reject_self_as_creditor(&args.listen, &args.creditor);
        settings.locate("creditor", checked)?;
        let (rules, rule_warnings) = match &args.rules {
            Some(path) => {
                let text = settings.locate("rules", rules::read(path))?;
                rules::parse(path, &text, types, &rule_context(args, &transport))?
            }
            None => Default::default(),
        };
        let coordinator = Coordinator::of(settings)?;
        let variable = |name: &str| env::var_os(name);
        let data_dir = match (&coordinator, &*args.creditor) {
            (Coordinator::Standalone, []) => Some(data_dir(args.data_dir.clone(), variable)?),
            (Coordinator::Standalone, _) => None,
            // A cluster member uses the data directory only to recover sooner after a crash, so the
            // directory is optional.
            #[cfg(feature = "etcd")]
            (Coordinator::Etcd(_), _) => {
                let given = args.data_dir.is_some() || env::var_os("STATE_DIRECTORY").is_some();
                #[cfg(feature = "objects")]
                let given = given || args.objects;
                if args.cluster.member_promises && !given {
                    return Err(Failure::config(CoordinatorError::PromisesNeedDataDir));
                }
                given
                    .then(|| data_dir(args.data_dir.clone(), variable))
                    .transpose()?
            }
        };
        Ok(Self {
            data_dir,
            coordinator,
            transport,
            rules,
            setting_warnings: warnings::find(settings),
            rule_warnings,
            #[cfg(all(feature = "etcd", feature = "rustls"))]
            etcd_files: settings
                .locate_among(&["etcd-ca", "etcd-cert", "etcd-key"], etcd_files(args))?,
        })
    }

    /// Returns the certificates whose expiry times the metrics report.
    #[cfg(feature = "http")]
    pub(super) fn certificates(&self) -> Certificates {
        #[cfg(not(feature = "rustls"))]
        return Certificates::default();
        #[cfg(feature = "rustls")]
        {
            let used = self.transport.tls_config().cloned();
            #[cfg(feature = "etcd")]
            let read = self.etcd_files.clone();
            #[cfg(not(feature = "etcd"))]
            let read = None;
            Certificates::new(used, read)
        }
    }

    /// Returns the warnings about certificates and keys.
    #[cfg(feature = "rustls")]
    pub(super) fn tls_warnings(&self) -> Vec<String> {
        let files = self.transport.tls_config().into_iter();
        #[cfg(feature = "etcd")]
        let files = files.chain(&self.etcd_files);
        files.flat_map(|files| files.warnings()).collect()
    }

    /// Logs warnings about the configuration, except those that the node logs itself.
    pub(super) fn remark(&self) {
        for warning in &self.setting_warnings {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
        for warning in &self.rule_warnings {
            // Warnings about access rules that match nothing go to the audit log, which cannot be
            // filtered out.
            tracing::warn!(target: "rm::audit", "{warning}");
        }
        #[cfg(all(feature = "etcd", feature = "rustls"))]
        if let Some(files) = &self.etcd_files {
            files.remark();
        }
    }
}

fn rule_context(args: &Rmd, transport: &Transport) -> RuleContext {
    let servers = std::iter::once(args.server_name());
    #[cfg(feature = "objects")]
    let servers = servers.chain(args.object_servers.iter().map(|(name, _)| name.clone()));
    RuleContext {
        has_unix_socket: args.listens_on_unix_socket(),
        has_client_ca: transport.knows_callers(),
        object_servers: (!args.is_member()).then(|| servers.collect()),
    }
}

/// Loads the TLS files for etcd, so that they are validated like all other TLS files. The files are
/// read again for each connection, but an error at that point would only be reported as etcd being
/// unreachable.
#[cfg(all(feature = "etcd", feature = "rustls"))]
fn etcd_files(args: &Rmd) -> Result<Option<TlsConfig>, Failure> {
    let cluster = &args.cluster;
    let Some(ca) = cluster.etcd_ca.as_ref().filter(|_| args.is_member()) else {
        return Ok(None);
    };
    let mut files = TlsFiles::default().ca(ca);
    if let (Some(cert), Some(key)) = (&cluster.etcd_cert, &cluster.etcd_key) {
        files = files.identity(cert, key);
    }
    let files = TlsConfig::load(files).map_err(Failure::config)?;
    Ok(Some(files))
}

/// The cluster coordinator, which stores the member list.
pub(super) enum Coordinator {
    Standalone,
    #[cfg(feature = "etcd")]
    Etcd(Box<EtcdConfig>),
}

impl Coordinator {
    #[cfg(not(feature = "etcd"))]
    fn of(_: &DaemonSettings) -> Result<Self, Failure> {
        Ok(Self::Standalone)
    }

    #[cfg(feature = "etcd")]
    pub(super) fn of(settings: &DaemonSettings) -> Result<Self, Failure> {
        let (args, cluster) = (&settings.args, &settings.args.cluster);
        if !args.is_member() {
            return Ok(Self::Standalone);
        }
        let Some(endpoints) = cluster.coordinator.strip_prefix("etcd=") else {
            let error = format!("'{}' is not a valid coordinator", cluster.coordinator);
            let failure = Failure::config(error).hint(
                "set --coordinator to standalone or to etcd=HOST:PORT, with commas between \
                 several endpoints",
            );
            return settings.locate("coordinator", Err(failure));
        };
        // Peers connect to the first TCP address, so skip addresses that are not `HOST:PORT`.
        let mut addresses = args.listen.iter();
        let listens = addresses.find_map(|one| one.to_socket_addrs().ok());
        let is_anywhere = listens.is_some_and(|mut all| all.any(|one| one.ip().is_unspecified()));
        if is_anywhere && cluster.advertise.is_none() {
            let listen = args.listen.join(",");
            let error = format!("other nodes cannot reach a member at {listen}");
            let failure = Failure::config(error).hint(
                "set a reachable address with --advertise or RM_ADVERTISE, such as 10.0.0.1:7600",
            );
            return settings.locate("listen", Err(failure));
        }
        let mut config = etcd_config(args, endpoints).or_else(|error| {
            let key = match error {
                CoordinatorError::BadCluster { .. } => "cluster",
                CoordinatorError::BadPrefix { .. } => "etcd-prefix",
                CoordinatorError::LeaseGrain(_) => "lease",
                _ => "coordinator",
            };
            settings.locate(key, Err(Failure::config(error)))
        })?;
        if let (Some(user), Some(file)) = (&cluster.etcd_user, &cluster.etcd_password_file) {
            let password = settings.locate("etcd-password-file", read_password(file))?;
            config = config.with_user(user, &password).with_password_file(file);
        }
        Ok(Self::Etcd(Box::new(config)))
    }
}

#[cfg(feature = "etcd")]
fn etcd_config(args: &Rmd, endpoints: &str) -> Result<EtcdConfig, CoordinatorError> {
    let cluster = &args.cluster;
    if !args.lease.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(CoordinatorError::LeaseGrain(args.lease));
    }
    let mut config = EtcdConfig::new(&cluster.cluster, endpoints)?;
    if cluster.member_promises {
        config = config.with_member_promises();
    }
    if let Some(prefix) = &cluster.etcd_prefix {
        config = config.with_prefix(prefix)?;
    }
    if let Some(ca) = cluster.etcd_ca.clone() {
        return config.with_tls(EtcdTls {
            ca,
            identity: cluster.etcd_cert.clone().zip(cluster.etcd_key.clone()),
            server_name: None,
        });
    }
    let mut endpoints = config.endpoints().iter();
    match endpoints.find(|it| it.starts_with("https://")).cloned() {
        Some(endpoint) => Err(CoordinatorError::NoAuthority { endpoint }),
        None => Ok(config),
    }
}

/// Returns the first line of the file, without a byte order mark.
#[cfg(feature = "etcd")]
fn read_password(path: &std::path::Path) -> Result<String, Failure> {
    let hint = "specify a file that has the password on its first line";
    let text = crate::io::text_file::read(path, "password", hint)?;
    match text.trim_start_matches('\u{feff}').lines().next() {
        Some(password) if !password.is_empty() => Ok(password.into()),
        _ => {
            let error = format!("the first line of {} is empty", path.display());
            Err(Failure::config(error).hint(hint))
        }
    }
}

#[cfg(feature = "rustls")]
pub(super) fn transport(settings: &DaemonSettings) -> Result<Transport, Failure> {
    let args = &settings.args;
    let keys = [
        "tls-cert",
        "tls-key",
        "tls-ca",
        "tls-client-ca",
        "tls-server-name",
    ];
    settings.locate_among(&keys, args.tls.transport(args.tls_client_ca.as_ref()))
}

#[cfg(not(feature = "rustls"))]
pub(super) fn transport(settings: &DaemonSettings) -> Result<Transport, Failure> {
    settings.args.tls.transport()
}

/// Rejects listen addresses that other machines can reach. A server that does not authenticate its
/// clients may serve only its own machine. The node would also refuse to start, but this check does
/// not need to bind the address.
fn refuse_untrusted(listen: &[String]) -> Result<(), Failure> {
    for text in listen {
        let address: Address = text.parse().map_err(StartError::from)?;
        if let Address::Tcp(address) = address
            && !is_here(address.as_str(), "listen")?
        {
            let address = text.clone();
            return Err(StartError::Insecure { address }.into());
        }
    }
    Ok(())
}

/// Rejects HTTP addresses that expose lock names or conflict with another listener.
#[cfg(feature = "http")]
fn check_http_addresses(settings: &DaemonSettings) -> Result<(), Failure> {
    let args = &settings.args;
    if let Some(http) = args.http.as_ref().filter(|_| !args.tls.insecure) {
        settings.locate("http", reject_public_http(http))?;
    }
    let all: Vec<_> = args.http_addresses().collect();
    for (index, (key, address)) in all.iter().enumerate() {
        if !matches!(address.parse(), Ok(Address::Tcp(_))) {
            let error = format!("cannot serve HTTP at {address}, which is not a TCP address");
            let failure = Failure::config(error).hint("specify HOST:PORT");
            return settings.locate(key, Err(failure));
        }
        settings.locate(key, reject_address_conflicts(&args.listen, &all[..=index]))?;
    }
    if let Some(address) = &args.lock_api {
        let all = [&all[..], &[("lock-api", address)]].concat();
        settings.locate("lock-api", check_lock_api(args, address))?;
        settings.locate("lock-api", reject_address_conflicts(&args.listen, &all))?;
    }
    Ok(())
}

#[cfg(feature = "http")]
fn check_lock_api(args: &Rmd, address: &str) -> Result<(), Failure> {
    if args.creditor.is_empty() {
        let error = "only an agent can serve --lock-api, because a server's own locks end with it";
        return Err(Failure::config(error).hint(
            "start 'rmd --agent --creditor SERVER --lock-api ADDR' on the application's host",
        ));
    }
    let is_local = match address.parse() {
        Ok(Address::Tcp(_)) => is_here(address, "lock-api")?,
        parsed => matches!(parsed, Ok(Address::Unix(_))),
    };
    let error = format!("cannot serve the lock API at {address}, because it has no TLS");
    let failure = Failure::config(error).hint("use 127.0.0.1:PORT, [::1]:PORT or unix:PATH");
    is_local.then_some(()).ok_or(failure)
}

/// Rejects an HTTP address that other machines can reach, because HTTP is neither encrypted nor
/// authenticated.
#[cfg(feature = "http")]
fn reject_public_http(http: &str) -> Result<(), Failure> {
    if is_here(http, "http")? {
        return Ok(());
    }
    let error = format!(
        "{http} is reachable from other machines, so anyone who can connect could read the \
         names and users of all locks"
    );
    Err(Failure::config(error).hint(
        "serve HTTP on 127.0.0.1 or [::1], use --http-monitoring for health checks and metrics, \
         or add --insecure if the network is trusted",
    ))
}

/// Rejects addresses that conflict with each other.
fn reject_address_conflicts(listen: &[String], http: &[(&str, &str)]) -> Result<(), Failure> {
    let listen = listen.iter().map(|address| ("listen", &**address));
    let all: Vec<_> = listen.chain(http.iter().copied()).collect();
    for (index, (key, address)) in all.iter().enumerate() {
        let mut others = all[..index].iter();
        if let Some((other_key, other)) = others.find(|(_, other)| is_same(address, other)) {
            let error = format!(
                "--{key} {address} conflicts with --{other_key} {other}: only one listener \
                 can use an address"
            );
            let hint = match [address, other].iter().any(|it| it.starts_with("[::]:")) {
                true => "use a different port for each, or only [::], which also covers IPv4",
                false => "use a different port for each",
            };
            return Err(Failure::config(error).hint(hint));
        }
    }
    Ok(())
}

/// Returns `true` if the two addresses cannot both be bound.
fn is_same(one: &str, other: &str) -> bool {
    let port = |text: &str| {
        let (_, port) = text.rsplit_once(':')?;
        port.parse::<u16>().ok()
    };
    match (port(one), port(other)) {
        (None, None) => return socket_path(one) == socket_path(other),
        // Port 0 makes the operating system choose a free port.
        (one, other) if one != other || one == Some(0) => return false,
        _ => {}
    }
    // A name that resolves to several addresses is bound to the first free one.
    let ips = |text: &str| -> Vec<IpAddr> {
        let resolved = text.to_socket_addrs().into_iter().flatten();
        resolved.map(|it| it.ip().to_canonical()).collect()
    };
    let (ones, others) = (ips(one), ips(other));
    let covers = |any: &IpAddr, other: &IpAddr| {
        any.is_unspecified()
            && (any.is_ipv4() == other.is_ipv4() || any.is_ipv6() && is_dual_stack())
    };
    let clash =
        |one: &IpAddr, other: &IpAddr| one == other || covers(one, other) || covers(other, one);
    let clashes_with_all = |one| others.iter().all(|other| clash(one, other));
    !ones.is_empty() && !others.is_empty() && ones.iter().all(clashes_with_all)
}

/// Returns `true` if a listener on `[::]` also binds the IPv4 port, which is a system setting.
fn is_dual_stack() -> bool {
    use rustix::net::{AddressFamily, SocketType, socket, sockopt};

    let socket = socket(AddressFamily::INET6, SocketType::STREAM, None);
    socket.and_then(sockopt::ipv6_v6only) == Ok(false)
}

/// Returns the path of a Unix socket address, with its directory resolved if that exists.
fn socket_path(address: &str) -> PathBuf {
    let path = address.strip_prefix("unix:").unwrap_or(address);
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let dir = path.parent().and_then(|dir| dir.canonicalize().ok());
    let resolved = dir.zip(path.file_name()).map(|(dir, name)| dir.join(name));
    resolved.unwrap_or(path)
}

/// Returns `true` if `address` resolves only to loopback addresses.
fn is_here(address: &str, key: &str) -> Result<bool, Failure> {
    let resolved = address.to_socket_addrs().map_err(|error| {
        if error.kind() != io::ErrorKind::InvalidInput {
            // Name resolution may fail early in boot, so use an exit code that lets the service
            // manager retry.
            let what = format!("cannot resolve the listen address '{address}'");
            return Failure::system(&what, &error)
                .hint("fix the name, /etc/hosts or DNS, or use an IP address");
        }
        let error = format!("'{address}' is not a valid listen address: {error}");
        let hint = format!("set --{key} to an address and a port, such as 127.0.0.1:7600");
        Failure::config(error).hint(hint)
    })?;
    let is_local = |ip: IpAddr| ip.to_canonical().is_loopback();
    Ok(resolved.into_iter().all(|address| is_local(address.ip())))
}

/// Returns the data directory: `given` if it is set, otherwise the service manager's state
/// directory, otherwise `rmd` in the user's state directory.
fn data_dir(
    given: Option<PathBuf>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<PathBuf, Failure> {
    if let Some(given) = given {
        return Ok(given);
    }
    // If the service requests several directories, the service manager separates them with colons.
    if let Some(dirs) = variable("STATE_DIRECTORY")
        && let Some(first) = env::split_paths(&dirs).next()
        && first.is_absolute()
    {
        return Ok(first);
    }
    let state = rm_node::internal::state_home(variable);
    state.map(|state| state.join("rmd")).ok_or_else(|| {
        let error = "no data directory: none of --data-dir, STATE_DIRECTORY, XDG_STATE_HOME and HOME is \
         set, and the server must store its epoch to restart safely";
        Failure::config(error).hint("specify a directory with --data-dir or RM_DATA_DIR")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::exit::Exit;

    fn dir(variables: &[(&str, &str)]) -> Option<PathBuf> {
        let find = |name: &str| {
            let mut variables = variables.iter();
            variables
                .find(|(key, _)| *key == name)
                .map(|(_, value)| OsString::from(value))
        };
        data_dir(None, find).ok()
    }

    #[test]
    fn data_directory_defaults_to_service_then_user_state_directory() {
        let service = ("STATE_DIRECTORY", "/var/lib/rmd:/var/lib/other");
        let (xdg, server) = (("XDG_STATE_HOME", "/x"), ("HOME", "/home/u"));
        assert_eq!(dir(&[service, xdg, server]), Some("/var/lib/rmd".into()));
        assert_eq!(dir(&[xdg, server]), Some("/x/rmd".into()));
        assert_eq!(dir(&[server]), Some("/home/u/.local/state/rmd".into()));
        assert_eq!(dir(&[("XDG_STATE_HOME", "relative")]), None);
        assert_eq!(dir(&[]), None);
    }

    #[test]
    fn unauthenticated_server_listens_only_on_local_addresses() {
        let code = |listen: &str| refuse_untrusted(&[listen.into()]).map_err(|f| f.exit);
        assert_eq!(code("127.0.0.1:0"), Ok(()));
        assert_eq!(code("[::1]:7600"), Ok(()));
        assert_eq!(code("unix:/run/rm/rmd.sock"), Ok(()));
        assert_eq!(code("0.0.0.0:7600"), Err(Exit::CONFIG));
        assert_eq!(code("[::]:7600"), Err(Exit::CONFIG));
        assert_eq!(code("nonsense"), Err(Exit::CONFIG));
    }

    #[test]
    fn conflicting_listen_addresses_are_rejected() {
        let code = |listen: &[&str], http: Option<&str>| {
            let listen: Vec<_> = listen.iter().map(|&address| address.into()).collect();
            let http = http.map(|address| ("http", address));
            reject_address_conflicts(&listen, http.as_slice()).map_err(|failure| failure.exit)
        };
        for (listen, http) in [
            (&["127.0.0.1:7600"][..], Some("127.0.0.1:7600")),
            (&["0.0.0.0:7600"], Some("127.0.0.1:7600")),
            (&["[::1]:7600"], Some("[::]:7600")),
            (&["127.0.0.1:7600", "127.0.0.1:7600"], None),
            (&["unix:/run/rmd.sock", "unix:/run/rmd.sock"], None),
        ] {
            assert_eq!(code(listen, http), Err(Exit::CONFIG), "{listen:?} {http:?}");
        }
        for (listen, http) in [
            (&["127.0.0.1:7600"][..], Some("127.0.0.1:7680")),
            (&["127.0.0.1:0"], Some("127.0.0.1:0")),
            (&["127.0.0.1:7600", "[::1]:7600"], Some("127.0.0.2:7600")),
            (&["0.0.0.0:7600", "[::1]:7600"], None),
            (&["127.0.0.1:7600", "unix:/run/rmd.sock"], None),
        ] {
            assert_eq!(code(listen, http), Ok(()), "{listen:?} {http:?}");
        }
    }

    #[test]
    fn unresolvable_name_is_a_system_error_not_a_config_error() {
        // The name is too long for a host name, so the lookup fails without a DNS query.
        let name = format!("{}:7600", "x".repeat(300));
        let failure = is_here(&name, "http").expect_err("the name cannot be resolved");
        assert_eq!(failure.exit, Exit::SYSTEM, "{failure:?}");
    }
}
