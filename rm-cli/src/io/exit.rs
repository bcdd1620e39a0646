//! Exit codes, and failures with an error message and a hint.
//!
//! Like `flock`, the programs use the codes from `sysexits.h`. Failures to run a command use the
//! shell's codes.

use std::process::ExitCode;
use std::{fmt, io};

use rm_node::error::{ConnectError, InspectError, StartError};
use rm_protocol::session::packet::RefuseCode;
use rm_rwlock::AcquireError;

/// The exit code of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exit(pub(crate) u8);

impl Exit {
    /// Success.
    pub(crate) const OK: Self = Self(0);
    /// The demo detected a violation.
    pub(crate) const VIOLATED: Self = Self(1);
    /// The requested action was blocked, so it was done only partly or not at all.
    pub(crate) const NOT_DONE: Self = Self(1);
    /// The arguments are invalid.
    pub(crate) const USAGE: Self = Self(64);
    /// The file descriptor to lock is not open, or has the wrong access mode.
    pub(crate) const BAD_DESCRIPTOR: Self = Self(65);
    /// An operating system call failed, for example for a port, a process or a terminal.
    pub(crate) const SYSTEM: Self = Self(71);
    /// The data directory cannot be used.
    pub(crate) const DATA_DIR: Self = Self(73);
    /// No server is reachable or able to serve the request. Retrying later may help.
    pub(crate) const UNAVAILABLE: Self = Self(75);
    /// The server uses an incompatible protocol. Retrying does not help.
    pub(crate) const PROTOCOL: Self = Self(76);
    /// Permission was denied.
    pub(crate) const DENIED: Self = Self(77);
    /// The configuration is invalid.
    pub(crate) const CONFIG: Self = Self(78);
    /// The lock was lost, or was about to be, while the command ran.
    pub(crate) const LOST: Self = Self(113);
    /// The outcome is unknown: the change may or may not have been made.
    pub(crate) const UNKNOWN: Self = Self(114);
    /// The command was found but could not be executed.
    pub(crate) const NOT_EXECUTABLE: Self = Self(126);
    /// The command was not found.
    pub(crate) const NOT_FOUND: Self = Self(127);

    /// Returns `true` if a command failed or was ended by a signal.
    pub(crate) fn is_aborted(done: &Result<Self, Failure>) -> bool {
        !matches!(done, Ok(exit) if exit.0 <= Self::signaled(0).0)
    }

    /// Returns the code that shells use for termination by a signal: 128 plus the signal number.
    pub(crate) fn signaled(signal: i32) -> Self {
        Self(u8::try_from(signal).map_or(u8::MAX, |signal| 128_u8.saturating_add(signal)))
    }

    /// Returns this exit code, or [`OK`](Self::OK) if the command has succeeded.
    pub(crate) const fn unless(self, has_succeeded: bool) -> Self {
        if has_succeeded { Self::OK } else { self }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.0)
    }
}

/// The error message, suggested remedy and exit code of a failed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) error: String,
    pub(crate) hint: Option<String>,
    /// Whether other users of a lock caused the failure. `-E` lets `exit` have any value then.
    pub(crate) is_conflict: bool,
}

impl Failure {
    pub(crate) fn new(exit: Exit, error: impl fmt::Display) -> Self {
        Self {
            exit,
            error: error.to_string(),
            hint: None,
            is_conflict: false,
        }
    }

    /// Creates a failure for invalid arguments.
    pub(crate) fn usage(error: impl fmt::Display) -> Self {
        Self::new(Exit::USAGE, error)
    }

    /// Creates a failure for an invalid configuration.
    pub(crate) fn config(error: impl fmt::Display) -> Self {
        Self::new(Exit::CONFIG, error)
    }

    /// Creates a failure that a later attempt may avoid.
    pub(crate) fn unavailable(error: impl fmt::Display) -> Self {
        Self::new(Exit::UNAVAILABLE, error)
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Marks the failure as caused by other users of a lock.
    pub(crate) const fn conflict(mut self) -> Self {
        self.is_conflict = true;
        self
    }

    /// Creates a failure from an operating system error. `what` describes the failed operation.
    pub(crate) fn system(what: &str, error: &io::Error) -> Self {
        Self::new(Exit::SYSTEM, format_args!("{what}: {error}"))
    }

    /// Creates a failure for the lock `name`, which could not be acquired. `conflict` is the exit
    /// code to use if other requests blocked it.
    pub(crate) fn acquire(name: &str, error: &AcquireError, conflict: Exit) -> Self {
        Self::not_had(&format!("lock '{name}'"), error, conflict)
    }

    /// Like [`acquire`](Self::acquire), but for any resource. `what` consists of the resource's
    /// type and name.
    pub(crate) fn not_had(what: &str, error: &AcquireError, conflict: Exit) -> Self {
        let of_lock = |exit| Self::new(exit, format_args!("{what}: {error}"));
        match error {
            AcquireError::BadName(_) => of_lock(Exit::USAGE),
            AcquireError::Busy { .. }
            | AcquireError::Timeout { .. }
            | AcquireError::WouldDeadlock { .. } => of_lock(conflict)
                .conflict()
                .hint("run 'rmctl show' with the lock's name to see its holders and waiters"),
            AcquireError::NotAllowed { .. } => of_lock(Exit::DENIED).hint(
                "ask the server's administrator for a rule that allows this, or use another \
                 certificate or user",
            ),
            AcquireError::Mismatch { .. } => of_lock(Exit::PROTOCOL).hint(
                "run 'rmctl doctor' to compare the versions and lock types of the servers and agents",
            ),
            AcquireError::Refused => of_lock(Exit::UNAVAILABLE)
                .hint(
                "check the load with 'rmctl status', and the server's settings resources-max, \
                 session-resources-max and wants-max",
            ),
            AcquireError::Unavailable => of_lock(Exit::UNAVAILABLE)
                .hint("try again later, or run 'rmctl doctor' to find the cause"),
            AcquireError::SessionLost(_) => {
                of_lock(Exit::UNAVAILABLE).hint("the connection to the server was lost: try again")
            }
            _ => of_lock(Exit::UNAVAILABLE),
        }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let exit = match &error {
            ConnectError::BadName(_)
            | ConnectError::BadEndpoint(_)
            | ConnectError::BadLease { .. }
            | ConnectError::SeveralClusters { .. } => Exit::USAGE,
            ConnectError::Insecure { .. }
            | ConnectError::NetworkDenied { .. }
            | ConnectError::SocketDenied { .. }
            | ConnectError::Tls { .. } => Exit::DENIED,
            ConnectError::Refused { code, .. } => match code {
                RefuseCode::Denied => Exit::DENIED,
                RefuseCode::Protocol | RefuseCode::Version => Exit::PROTOCOL,
                RefuseCode::Limit | RefuseCode::Stamp | RefuseCode::Stopping => Exit::UNAVAILABLE,
            },
            ConnectError::NoThread { .. } => Exit::SYSTEM,
            _ => Exit::UNAVAILABLE,
        };
        let failure = Self::new(exit, &error);
        match &error {
            ConnectError::Unreachable { .. } => failure.hint(
                "start a server with 'rmd', or specify a running one with --endpoints or \
                 RM_ENDPOINTS",
            ),
            _ => failure,
        }
    }
}

impl From<InspectError> for Failure {
    fn from(error: InspectError) -> Self {
        let exit = match &error {
            InspectError::NotAllowed { .. } => Exit::DENIED,
            _ => Exit::UNAVAILABLE,
        };
        Self::new(exit, error)
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        let exit = match &error {
            StartError::BadName(_)
            | StartError::BadAddress(_)
            | StartError::BadLease { .. }
            | StartError::Insecure { .. }
            | StartError::Member(_)
            | StartError::NoDataDir
            | StartError::TooManyListeners { .. } => Exit::CONFIG,
            #[cfg(feature = "etcd")]
            StartError::Coordinator(_) => Exit::CONFIG,
            StartError::DataDir { .. }
            | StartError::DataDirInUse { .. }
            | StartError::DataDirOfRunningCluster { .. }
            | StartError::DataDirStandsAlone { .. }
            | StartError::DataDamaged { .. }
            | StartError::ObjectsDamaged { .. } => Exit::DATA_DIR,
            _ => Exit::SYSTEM,
        };
        Self::new(exit, error)
    }
}

#[cfg(test)]
mod tests {
    use rm_core::id::BadName;

    use super::*;

    #[test]
    fn signal_exit_code_is_128_plus_signal_number() {
        assert_eq!(Exit::signaled(9), Exit(137));
        assert_eq!(Exit::signaled(15), Exit(143));
    }

    #[test]
    fn acquire_errors_map_to_exit_codes() {
        let code = |error: AcquireError| Failure::acquire("n", &error, Exit(42)).exit;
        let busy = AcquireError::Busy { holders: vec![] };
        let late = AcquireError::Timeout {
            waited: std::time::Duration::ZERO,
            holders: vec![],
            ahead: 0,
        };
        assert_eq!(code(busy), Exit(42));
        assert_eq!(code(late), Exit(42));
        assert_eq!(
            code(AcquireError::NotAllowed { why: "w".into() }),
            Exit::DENIED
        );
        assert_eq!(
            code(AcquireError::Mismatch { why: "w".into() }),
            Exit::PROTOCOL
        );
        assert_eq!(code(AcquireError::Unavailable), Exit::UNAVAILABLE);
        assert_eq!(code(AcquireError::ShuttingDown), Exit::UNAVAILABLE);
        assert_eq!(code(AcquireError::BadName(BadName::Empty)), Exit::USAGE);
    }

    #[test]
    fn refusal_exit_code_shows_whether_to_retry() {
        let code = |code| {
            let refused = ConnectError::Refused {
                endpoint: "e".into(),
                code,
                text: "t".into(),
            };
            Failure::from(refused).exit
        };
        assert_eq!(code(RefuseCode::Denied), Exit::DENIED);
        assert_eq!(code(RefuseCode::Version), Exit::PROTOCOL);
        assert_eq!(code(RefuseCode::Limit), Exit::UNAVAILABLE);
    }

    #[test]
    fn os_permission_errors_map_to_denied() {
        let (endpoint, why) = (String::from("e"), String::from("w"));
        let socket = ConnectError::SocketDenied {
            endpoint: endpoint.clone(),
            why: why.clone(),
        };
        let network = ConnectError::NetworkDenied { endpoint, why };
        for denied in [socket, network] {
            assert_eq!(Failure::from(denied).exit, Exit::DENIED);
        }
    }

    #[test]
    fn start_errors_map_to_exit_codes() {
        let refused = || io::Error::from(io::ErrorKind::AddrInUse);
        let code = |error: StartError| Failure::from(error).exit;
        let listen = StartError::Listen {
            address: "127.0.0.1:7600".into(),
            source: refused(),
        };
        let dir = StartError::DataDirInUse { path: "d".into() };
        assert_eq!(code(listen), Exit::SYSTEM);
        assert_eq!(code(dir), Exit::DATA_DIR);
        assert_eq!(code(StartError::NoDataDir), Exit::CONFIG);
    }
}
