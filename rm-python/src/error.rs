//! Conversion of the library's errors to the exceptions in `rmlock/_errors.py`.

use std::sync::Arc;

use pyo3::PyErrArguments;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use rm_core::error::LostReason;
use rm_core::id::ResourceKey;
use rm_core::runtime::AcquireError;
use rm_node::roles::RoleError;
use rm_node::{ConnectError, TlsError};
use rm_process::escape_text;
use rm_protocol::session::packet::RefuseCode;

use self::exceptions::{Closed, InvalidArgument, Lost, NotAllowed, Refused, Timeout};
pub(crate) use self::exceptions::{Inherited, Unavailable, UsageError};
use crate::backend::Backend;

mod exceptions {
    use pyo3::import_exception;

    import_exception!(rmlock._errors, Closed);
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

/// Replaces the flags in a message of the library.
pub(crate) fn with_python_arguments(mut message: String) -> String {
    for (flag, argument) in FLAGS {
        message = message.replace(flag, argument);
    }
    message
}

/// The text and the attributes of an exception. It is built only when Python raises it, because the
/// caller may hold a mutex.
struct Detailed(String, ErrorDetails);

enum ErrorDetails {
    Timeout(ResourceKey, AcquireError),
    Lost(ResourceKey, u64, LostReason, Option<Arc<str>>),
    Permanent,
}

impl Detailed {
    fn build(self, py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
        let (errors, attributes) = (py.import("rmlock._errors")?, PyDict::new(py));
        let class = match self.1 {
            ErrorDetails::Timeout(name, error) => {
                let holder = errors.getattr("Holder")?;
                let holders = error.holders().iter();
                let holders = holders.map(|it| holder.call1((&it.node, &it.label, &it.mode)));
                attributes.set_item("name", name.as_bytes())?;
                attributes.set_item("holders", holders.collect::<PyResult<Vec<_>>>()?)?;
                if let AcquireError::Timeout { waited, ahead, .. } = error {
                    attributes.set_item("waited", waited.as_secs_f64())?;
                    attributes.set_item("ahead", ahead)?;
                }
                "Timeout"
            }
            ErrorDetails::Lost(name, fence, why, release_reason) => {
                attributes.set_item("name", name.as_bytes())?;
                attributes.set_item("fence", fence)?;
                attributes.set_item("reason", why.name())?;
                attributes.set_item("release_reason", release_reason.as_deref())?;
                "Lost"
            }
            ErrorDetails::Permanent => {
                attributes.set_item("is_temporary", false)?;
                "Unavailable"
            }
        };
        let exception = errors.call_method1(class, (self.0,))?;
        exception
            .getattr("__dict__")?
            .call_method1("update", (attributes,))?;
        Ok(exception)
    }
}

impl PyErrArguments for Detailed {
    fn arguments(self, py: Python<'_>) -> Py<PyAny> {
        let text = self.0.clone();
        self.build(py)
            .map_or_else(|_| text.arguments(py), Bound::unbind)
    }
}

fn permanently_unavailable(text: String) -> PyErr {
    Unavailable::new_err(Detailed(text, ErrorDetails::Permanent))
}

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
        Self {
            exception,
            message: with_python_arguments(cause.to_string()),
            is_temporary: false,
        }
    }

    pub(crate) fn invalid(cause: impl ToString) -> Self {
        Self::new(InvalidArgument::new_err, cause)
    }

    pub(crate) fn closed() -> Self {
        Self::new(
            Closed::new_err,
            "the client is closed: create a new one, or reopen it with `with client:`",
        )
    }

    pub(crate) fn local_in_child() -> Self {
        let cause = "a local client excludes only the threads of the process that created it: \
                     connect to a server instead";
        Self::new(UsageError::new_err, cause)
    }

    /// Returns the failure of the query for a server's lock types.
    pub(crate) fn unknown_types(cause: impl std::fmt::Display) -> Self {
        let cause = format!("cannot list the server's lock types: {cause}");
        Self {
            is_temporary: true,
            ..Self::new(Unavailable::new_err, cause)
        }
    }

    pub(crate) fn no_endpoint() -> Self {
        let cause = "no agent was found on this host: pass the server's address, as in \
                     Client(\"127.0.0.1:7600\"), or set RM_ENDPOINTS";
        Self::new(Unavailable::new_err, cause)
    }
}

impl From<ConnectError> for ConnectFailure {
    fn from(error: ConnectError) -> Self {
        let is_temporary = matches!(
            error,
            ConnectError::Unreachable { .. }
                | ConnectError::StrayServer { .. }
                | ConnectError::Refused {
                    code: RefuseCode::Stopping,
                    ..
                }
        );
        let exception = match error {
            ConnectError::BadEndpoint(_)
            | ConnectError::BadLease { .. }
            | ConnectError::BadName(_)
            | ConnectError::Insecure { .. }
            | ConnectError::SeveralClusters { .. } => InvalidArgument::new_err,
            ConnectError::NetworkDenied { .. } | ConnectError::SocketDenied { .. } => {
                NotAllowed::new_err
            }
            _ if is_temporary => Unavailable::new_err,
            _ => permanently_unavailable,
        };
        Self {
            is_temporary,
            ..Self::new(exception, error)
        }
    }
}

impl From<TlsError> for ConnectFailure {
    fn from(error: TlsError) -> Self {
        Self::invalid(error)
    }
}

impl From<ConnectFailure> for PyErr {
    fn from(failure: ConnectFailure) -> Self {
        (failure.exception)(failure.message)
    }
}

/// Returns the exception for a failed request for the resource `name`.
pub(crate) fn not_acquired(
    verb: &str,
    name: &ResourceKey,
    error: &AcquireError,
    client: &Backend,
) -> PyErr {
    let text = format!("cannot {verb} '{name}': {error}");
    match error {
        AcquireError::BadName(_) | AcquireError::BadRequest { .. } => invalid(text),
        AcquireError::Busy { .. } | AcquireError::Timeout { .. } => Timeout::new_err(Detailed(
            text,
            ErrorDetails::Timeout(name.clone(), error.clone()),
        )),
        AcquireError::Inherited => inherited(),
        AcquireError::NotAllowed { .. } => NotAllowed::new_err(text),
        AcquireError::SessionLost(_) | AcquireError::ShuttingDown | AcquireError::Unavailable => {
            Unavailable::new_err(with_refusal(text, client))
        }
        _ => Refused::new_err(text),
    }
}

/// Returns the exception for a failure of the role or group `name`.
pub(crate) fn role_failure(
    verb: &str,
    name: &ResourceKey,
    error: RoleError,
    client: &Backend,
) -> PyErr {
    match error {
        RoleError::Acquire(error) => not_acquired(verb, name, &error, client),
        RoleError::ShardMismatch { .. } => Refused::new_err(format!("'{name}': {error}")),
        _ => invalid(error),
    }
}

/// Returns the exception for a lost hold. `note` is the operator's reason for revoking it.
pub(crate) fn lost(
    name: &ResourceKey,
    fence: u64,
    why: LostReason,
    note: Option<Arc<str>>,
    client: &Backend,
) -> PyErr {
    let mut text = format!("'{name}' was lost while it was held: {why}");
    if let Some(note) = &note {
        text += &format!(": {}", escape_text(note));
    }
    let details = ErrorDetails::Lost(name.clone(), fence, why, note);
    Lost::new_err(Detailed(with_refusal(text, client), details))
}

/// Appends the reason why a server refuses `client`, if one does.
fn with_refusal(text: String, client: &Backend) -> String {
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
        "this guard, waiting request, member or watch was inherited through fork and belongs to \
         the parent process: create another one",
    )
}

/// Calls a function of `rmlock._log` from a destructor, unless the interpreter is exiting.
pub(crate) fn report_misuse(function: &str, name: &ResourceKey) {
    Python::try_attach(|py| {
        // A destructor has to preserve the exception that is propagating.
        let propagating = PyErr::take(py);
        if let Ok(log) = py.import("rmlock._log")
            && let Err(error) = log.call_method1(function, (name.to_string(),))
        {
            error.write_unraisable(py, None);
        }
        if let Some(error) = propagating {
            error.restore(py);
        }
    });
}
