//! Conversion of the library's errors to the exceptions in `rmlock/_errors.py`.

use pyo3::prelude::*;
use rm_core::id::ResourceKey;
use rm_core::runtime::AcquireError;
use rm_core::session::packet::RefuseCode;
use rm_node::{Client, ConnectError, TlsError};

pub(crate) use self::exceptions::{Inherited, Lost, Unavailable, UsageError};
use self::exceptions::{InvalidArgument, NotAllowed, Refused, Timeout};

mod exceptions {
    use pyo3::import_exception;

    import_exception!(rmlock._errors, Inherited);
    import_exception!(rmlock._errors, InvalidArgument);
    import_exception!(rmlock._errors, Lost);
    import_exception!(rmlock._errors, NotAllowed);
    import_exception!(rmlock._errors, Refused);
    import_exception!(rmlock._errors, Timeout);
    import_exception!(rmlock._errors, Unavailable);
    import_exception!(rmlock._errors, UsageError);
}

/// The flags that the library's messages mention, and the equivalent Python arguments.
const FLAGS: [(&str, &str); 5] = [
    ("--insecure", "insecure=True"),
    ("--tls-ca", "Tls(ca=...)"),
    ("--tls-cert", "Tls(cert=...)"),
    ("--tls-key", "Tls(key=...)"),
    ("--tls-server-name", "Tls(server_name=...)"),
];

/// A failure to connect. Each request that waited for the connection raises its own exception.
#[derive(Clone)]
pub(crate) struct ConnectFailure {
    exception: fn(String) -> PyErr,
    message: String,
    /// Whether the attempt ran out of time, so that another attempt may succeed.
    pub(crate) is_temporary: bool,
}

impl ConnectFailure {
    fn new(exception: fn(String) -> PyErr, cause: impl ToString) -> Self {
        let mut message = cause.to_string();
        for (flag, argument) in FLAGS {
            message = message.replace(flag, argument);
        }
        Self {
            exception,
            message,
            is_temporary: false,
        }
    }

    pub(crate) fn closed() -> Self {
        Self::new(
            Unavailable::new_err,
            "the client is closed: create a new one",
        )
    }

    pub(crate) fn no_endpoint() -> Self {
        let cause = "no agent was found on this host: pass the server's address, as in \
                     Client(\"127.0.0.1:7600\"), or set RM_ENDPOINTS";
        Self::new(Unavailable::new_err, cause)
    }
}

impl From<ConnectError> for ConnectFailure {
    fn from(error: ConnectError) -> Self {
        let exception = match error {
            ConnectError::BadEndpoint(_)
            | ConnectError::BadLease { .. }
            | ConnectError::BadName(_)
            | ConnectError::Insecure { .. }
            | ConnectError::SeveralClusters { .. } => InvalidArgument::new_err,
            ConnectError::NetworkDenied { .. } | ConnectError::SocketDenied { .. } => {
                NotAllowed::new_err
            }
            _ => Unavailable::new_err,
        };
        let is_temporary = matches!(
            error,
            ConnectError::Unreachable { .. }
                | ConnectError::Refused {
                    code: RefuseCode::Stopping,
                    ..
                }
        );
        Self {
            is_temporary,
            ..Self::new(exception, error)
        }
    }
}

impl From<TlsError> for ConnectFailure {
    fn from(error: TlsError) -> Self {
        Self::new(InvalidArgument::new_err, error)
    }
}

impl From<ConnectFailure> for PyErr {
    fn from(failure: ConnectFailure) -> Self {
        (failure.exception)(failure.message)
    }
}

/// Returns the exception for a failed request for the resource `name`.
pub(crate) fn not_acquired(name: &ResourceKey, error: &AcquireError, client: &Client) -> PyErr {
    let text = format!("cannot acquire '{name}': {error}");
    match error {
        AcquireError::BadName(_) | AcquireError::BadRequest { .. } => invalid(text),
        AcquireError::Busy { .. } | AcquireError::Timeout { .. } => Timeout::new_err(text),
        AcquireError::Inherited => inherited(),
        AcquireError::NotAllowed { .. } => NotAllowed::new_err(text),
        AcquireError::SessionLost(_) | AcquireError::ShuttingDown | AcquireError::Unavailable => {
            Unavailable::new_err(with_refusal(text, client))
        }
        _ => Refused::new_err(text),
    }
}

/// Appends the reason why a server refuses `client`, if one does.
pub(crate) fn with_refusal(text: String, client: &Client) -> String {
    match client.refusal() {
        Some(refusal) => format!("{text} ({})", ConnectFailure::from(refusal).message),
        None => text,
    }
}

pub(crate) fn invalid(cause: impl ToString) -> PyErr {
    InvalidArgument::new_err(cause.to_string())
}

pub(crate) fn inherited() -> PyErr {
    Inherited::new_err(
        "this guard or waiting request was inherited through fork and belongs to the parent \
         process: acquire the lock again",
    )
}
