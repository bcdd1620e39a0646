//! The plan that the settings come to: each is acceptable by itself; here they must make sense together.
//!
//! Nothing is opened but the file with a password and the one with the rules. What cannot be is an error that names the setting to change.

use std::ffi::OsString;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::{env, io};

use rm_core::access::Rules;
use rm_node::error::StartError;
#[cfg(feature = "etcd")]
use rm_node::etcd::{CoordinatorError, EtcdConfig, EtcdTls};
#[cfg(feature = "tls")]
use rm_node::internal::TlsConfigExt as _;
use rm_node::internal::{TransportExt as _, TypeList};
use rm_node::transport::{Address, Transport};
#[cfg(all(feature = "etcd", feature = "tls"))]
use rm_node::{TlsConfig, TlsFiles};

use super::settings::DaemonSettings;
use super::{values, warnings};
use crate::args::{Rmd, agent};
use crate::io::exit::{Exit, Failure};
#[cfg(feature = "http")]
use crate::rmd::http::Certificates;
use crate::rmd::rules::{self, RuleContext};

const LOG_TARGET: &str = "rm_net::cli::serve::plan";

/// Settings that make sense together.
pub(super) struct ServePlan {
    /// Where the epoch is kept, or what saves a member a wait after a crash.
    pub(super) data_dir: Option<PathBuf>,
    pub(super) coordinator: Coordinator,
    /// How connections are made and accepted.
    pub(super) transport: Transport,
    /// Who may do what.
    pub(super) rules: Rules,
    /// Settings that have no effect, or probably not the intended one.
    pub(super) setting_warnings: Vec<String>,
    /// Entries of the rules that can match nothing.
    pub(super) rule_warnings: Vec<String>,
    /// The files for TLS with etcd, as they were when they were looked at.
    #[cfg(all(feature = "etcd", feature = "tls"))]
    etcd_files: Option<TlsConfig>,
}

impl ServePlan {
    /// Returns what the settings come to.
    ///
    /// # Errors
    /// Where they make no sense together, or the file with a password or that with the rules cannot be used.
    pub(super) fn of(settings: &DaemonSettings, types: &TypeList) -> Result<Self, Failure> {
        let args = &settings.args;
        values::check(settings)?;
        let transport = transport(settings)?;
        if !transport.is_open_to_strangers() {
            settings.locate("listen", refuse_strangers(&args.listen))?;
        }
        settings.locate("listen", refuse_clash(&args.listen, None))?;
        #[cfg(feature = "http")]
        if let Some(http) = &args.http {
            if !args.tls.insecure {
                settings.locate("http", refuse_readers(http))?;
            }
            settings.locate("http", refuse_clash(&args.listen, Some(http)))?;
        }
        settings.locate("creditor", agent::refuse_ring(&args.listen, &args.creditor))?;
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
            // It saves a wait after a crash: where none is given, there is none.
            #[cfg(feature = "etcd")]
            (Coordinator::Etcd(_), _) => {
                let given = args.data_dir.is_some() || env::var_os("STATE_DIRECTORY").is_some();
                #[cfg(feature = "objects")]
                let given = given || args.objects;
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
            #[cfg(all(feature = "etcd", feature = "tls"))]
            etcd_files: settings
                .locate_among(&["etcd-ca", "etcd-cert", "etcd-key"], etcd_files(args))?,
        })
    }

    /// The certificates of which metrics tell.
    #[cfg(feature = "http")]
    pub(super) fn certificates(&self) -> Certificates {
        #[cfg(not(feature = "tls"))]
        return Certificates::default();
        #[cfg(feature = "tls")]
        {
            let used = self.transport.tls_config().cloned();
            #[cfg(feature = "etcd")]
            let read = self.etcd_files.clone();
            #[cfg(not(feature = "etcd"))]
            let read = None;
            Certificates::new(used, read)
        }
    }

    /// Logs what is no error and has to change all the same, and what the node does not log by itself.
    pub(super) fn remark(&self) {
        for warning in &self.setting_warnings {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
        for warning in &self.rule_warnings {
            // A rule that protects nothing is reported regardless of the log filter.
            tracing::warn!(target: "rm::audit", "{warning}");
        }
        #[cfg(all(feature = "etcd", feature = "tls"))]
        if let Some(files) = &self.etcd_files {
            files.remark();
        }
    }
}

fn rule_context(args: &Rmd, transport: &Transport) -> RuleContext {
    let servers = std::iter::once(args.server_name());
    #[cfg(feature = "objects")]
    let servers = servers.chain(args.homes.iter().map(|(name, _)| name.clone()));
    RuleContext {
        has_unix_socket: args.listens_on_unix_socket(),
        has_client_ca: transport.knows_callers(),
        object_servers: (!args.is_member()).then(|| servers.collect()),
    }
}

/// Looks at the files for etcd as at all others. They are read again at each connection, where an error would only say
/// that etcd cannot be reached.
#[cfg(all(feature = "etcd", feature = "tls"))]
fn etcd_files(args: &Rmd) -> Result<Option<TlsConfig>, Failure> {
    let cluster = &args.cluster;
    let Some(ca) = cluster
        .etcd_ca
        .as_ref()
        .filter(|_| cluster.coordinator != "standalone")
    else {
        return Ok(None);
    };
    let mut files = TlsFiles::default().ca(ca);
    if let (Some(cert), Some(key)) = (&cluster.etcd_cert, &cluster.etcd_key) {
        files = files.identity(cert, key);
    }
    let files = TlsConfig::load(files).map_err(|error| Failure::new(Exit::CONFIG, error))?;
    Ok(Some(files))
}

/// The keeper of the list of members.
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
    fn of(settings: &DaemonSettings) -> Result<Self, Failure> {
        let (args, cluster) = (&settings.args, &settings.args.cluster);
        if !args.is_member() {
            return Ok(Self::Standalone);
        }
        let Some(endpoints) = cluster.coordinator.strip_prefix("etcd=") else {
            let error = format_args!("'{}' is no coordinator", cluster.coordinator);
            let failure = Failure::new(Exit::CONFIG, error).hint(
                "give --coordinator standalone, or etcd=HOST:PORT with commas between several",
            );
            return settings.locate("coordinator", Err(failure));
        };
        // Those that are no host and port are not where others look first.
        let listens = args
            .listen
            .iter()
            .find_map(|one| one.to_socket_addrs().ok());
        let is_anywhere = listens.is_some_and(|mut all| all.any(|one| one.ip().is_unspecified()));
        if is_anywhere && cluster.advertise.is_none() {
            let error = format_args!("others cannot reach a member at {}", args.listen.join(","));
            let failure = Failure::new(Exit::CONFIG, error)
                .hint("say where they can with --advertise or RM_ADVERTISE, such as 10.0.0.1:7600");
            return settings.locate("listen", Err(failure));
        }
        let mut config = etcd_config(args, endpoints).or_else(|error| {
            let key = match error {
                CoordinatorError::BadCluster { .. } => "cluster",
                CoordinatorError::BadPrefix { .. } => "etcd-prefix",
                CoordinatorError::LeaseGrain(_) => "lease",
                _ => "coordinator",
            };
            settings.locate(key, Err(Failure::new(Exit::CONFIG, error)))
        })?;
        if let (Some(user), Some(file)) = (&cluster.etcd_user, &cluster.etcd_password_file) {
            let password = settings.locate("etcd-password-file", read_password(file))?;
            config = config.with_user(user, &password);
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
    let hint = "name a file that has the password on its first line";
    let text = crate::io::text_file::read(path, "password", hint)?;
    match text.trim_start_matches('\u{feff}').lines().next() {
        Some(password) if !password.is_empty() => Ok(password.into()),
        _ => {
            let error = format_args!("the first line of {} is empty", path.display());
            Err(Failure::new(Exit::CONFIG, error).hint(hint))
        }
    }
}

#[cfg(feature = "tls")]
fn transport(settings: &DaemonSettings) -> Result<Transport, Failure> {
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

#[cfg(not(feature = "tls"))]
fn transport(settings: &DaemonSettings) -> Result<Transport, Failure> {
    settings.args.tls.transport()
}

/// Refuses strangers: where callers need not prove who they are, a server serves its own machine only. It would refuse to start otherwise:
/// here that is found out without listening.
fn refuse_strangers(listen: &[String]) -> Result<(), Failure> {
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

/// HTTP is not encrypted, and asks nobody who they are.
#[cfg(feature = "http")]
fn refuse_readers(http: &str) -> Result<(), Failure> {
    if is_here(http, "http")? {
        return Ok(());
    }
    let error = format_args!(
        "{http} can be reached from other machines, and whoever reaches it can read the names of all locks and who uses them"
    );
    Err(Failure::new(Exit::CONFIG, error).hint(
        "serve HTTP on 127.0.0.1 or [::1], or add --insecure where the network itself is trusted",
    ))
}

/// Refuses two addresses of which only one can be listened on.
fn refuse_clash(listen: &[String], http: Option<&str>) -> Result<(), Failure> {
    let listen = listen.iter().map(|address| ("listen", &**address));
    let all: Vec<_> = listen.chain(http.map(|http| ("http", http))).collect();
    for (index, (key, address)) in all.iter().enumerate() {
        let mut others = all[..index].iter();
        if let Some((other_key, other)) = others.find(|(_, other)| is_same(address, other)) {
            let error = format_args!(
                "--{key} {address} and --{other_key} {other} are one address, and only one of them can listen there"
            );
            return Err(Failure::new(Exit::CONFIG, error).hint("give each a port of its own"));
        }
    }
    Ok(())
}

/// Returns whether nobody can listen on one address while the other is listened on.
fn is_same(one: &str, other: &str) -> bool {
    let port = |text: &str| {
        let (_, port) = text.rsplit_once(':')?;
        port.parse::<u16>().ok()
    };
    match (port(one), port(other)) {
        (None, None) => return one == other,
        // The system finds a port for 0.
        (one, other) if one != other || one == Some(0) => return false,
        _ => {}
    }
    // What has several addresses is listened on at the first that is free.
    let ips = |text: &str| -> Vec<IpAddr> {
        let resolved = text.to_socket_addrs().into_iter().flatten();
        resolved.map(|it| it.ip().to_canonical()).collect()
    };
    let (ones, others) = (ips(one), ips(other));
    // Whether [::] takes the port of IPv4 too is a setting of the system.
    let clash = |one: &IpAddr, other: &IpAddr| {
        let is_any = one.is_unspecified() || other.is_unspecified();
        one == other || is_any && one.is_ipv4() == other.is_ipv4()
    };
    !ones.is_empty()
        && !others.is_empty()
        && ones
            .iter()
            .all(|one| others.iter().all(|it| clash(one, it)))
}

/// Returns whether all that an address may mean is on this machine.
fn is_here(address: &str, key: &str) -> Result<bool, Failure> {
    let resolved = address.to_socket_addrs().map_err(|error| {
        if error.kind() != io::ErrorKind::InvalidInput {
            // Names may not be known yet while the machine starts: a service manager is to try again.
            let what = format!("cannot look up '{address}' to listen there");
            return Failure::system(&what, &error)
                .hint("mend the name, or /etc/hosts or the DNS; an IP address needs neither");
        }
        Failure::new(
            Exit::CONFIG,
            format_args!("'{address}' is no address to listen on: {error}"),
        )
        .hint(format!(
            "give --{key} an address and a port, such as 127.0.0.1:7600"
        ))
    })?;
    let is_local = |ip: IpAddr| ip.to_canonical().is_loopback();
    Ok(resolved.into_iter().all(|address| is_local(address.ip())))
}

/// Returns where the epoch is kept: as told, else where the system's service manager or the user keeps state.
fn data_dir(
    given: Option<PathBuf>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<PathBuf, Failure> {
    let absolute = |name: &str| {
        let path = variable(name).map(PathBuf::from);
        path.filter(|path| path.is_absolute())
    };
    if let Some(given) = given {
        return Ok(given);
    }
    // A service manager gives several, separated by colons, if the service asks for several.
    if let Some(dirs) = variable("STATE_DIRECTORY")
        && let Some(first) = env::split_paths(&dirs).next()
        && first.is_absolute()
    {
        return Ok(first);
    }
    let state = absolute("XDG_STATE_HOME")
        .or_else(|| absolute("HOME").map(|home| home.join(".local/state")));
    state.map(|state| state.join("rmd")).ok_or_else(|| {
        let error = "no data directory: --data-dir is not given, and neither STATE_DIRECTORY, \
                     XDG_STATE_HOME nor HOME is set. The server keeps its epoch there, so that a restart is safe";
        Failure::new(Exit::CONFIG, error).hint("give a directory with --data-dir or RM_DATA_DIR")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn the_data_directory_is_the_services_then_the_users_and_else_there_is_none() {
        let service = ("STATE_DIRECTORY", "/var/lib/rmd:/var/lib/other");
        let (xdg, home) = (("XDG_STATE_HOME", "/x"), ("HOME", "/home/u"));
        assert_eq!(dir(&[service, xdg, home]), Some("/var/lib/rmd".into()));
        assert_eq!(dir(&[xdg, home]), Some("/x/rmd".into()));
        assert_eq!(dir(&[home]), Some("/home/u/.local/state/rmd".into()));
        assert_eq!(dir(&[("XDG_STATE_HOME", "relative")]), None);
        assert_eq!(dir(&[]), None);
    }

    #[test]
    fn only_this_machine_is_served_where_callers_prove_nothing() {
        let code = |listen: &str| refuse_strangers(&[listen.into()]).map_err(|f| f.exit);
        assert_eq!(code("127.0.0.1:0"), Ok(()));
        assert_eq!(code("[::1]:7600"), Ok(()));
        assert_eq!(code("unix:/run/rm/rmd.sock"), Ok(()));
        assert_eq!(code("0.0.0.0:7600"), Err(Exit::CONFIG));
        assert_eq!(code("[::]:7600"), Err(Exit::CONFIG));
        assert_eq!(code("nonsense"), Err(Exit::CONFIG));
    }

    #[test]
    fn two_addresses_of_which_one_cannot_be_listened_on_are_refused() {
        let code = |listen: &[&str], http| {
            let listen: Vec<_> = listen.iter().map(|&address| address.into()).collect();
            refuse_clash(&listen, http).map_err(|failure| failure.exit)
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
            (&["0.0.0.0:7600", "[::]:7600"], None),
            (&["127.0.0.1:7600", "unix:/run/rmd.sock"], None),
        ] {
            assert_eq!(code(listen, http), Ok(()), "{listen:?} {http:?}");
        }
    }

    #[test]
    fn a_name_that_cannot_be_looked_up_is_worth_another_try_and_no_wrong_setting() {
        // No name of a host is that long, so nobody is asked.
        let name = format!("{}:7600", "x".repeat(300));
        let failure = is_here(&name, "http").expect_err("no host");
        assert_eq!(failure.exit, Exit::SYSTEM, "{failure:?}");
    }
}
