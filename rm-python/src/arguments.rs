//! Validation of the names, durations and amounts that Python passes.

use std::time::{Duration, Instant};

use pyo3::exceptions::{PyOverflowError, PyTypeError, PyUnicodeEncodeError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};
use rm_core::id::ResourceKey;
use rm_core::runtime::WaitMode;

use crate::error::invalid;

/// The longest duration in seconds, about 30 years. It stands in for larger values and infinity.
const SECONDS_MAX: f64 = 1e9;

/// Extracts an argument that contains text or a number.
pub(crate) fn checked<'py, T: FromPyObjectOwned<'py>>(value: &Bound<'py, PyAny>) -> PyResult<T> {
    value
        .extract::<T>()
        .map_err(|error| unrepresentable(value.py(), error.into()))
}

/// Replaces the error for a lone surrogate or an oversized number with `InvalidArgument`.
fn unrepresentable(py: Python<'_>, error: PyErr) -> PyErr {
    if error.is_instance_of::<PyUnicodeEncodeError>(py) {
        invalid(format!(
            "the text is not valid Unicode: {}",
            error.value(py)
        ))
    } else if error.is_instance_of::<PyOverflowError>(py) {
        invalid("the number of seconds or units is out of range")
    } else {
        error
    }
}

/// Converts the value of the parameter `parameter` from seconds.
pub(crate) fn duration(parameter: &str, seconds: f64) -> PyResult<Duration> {
    if seconds >= 0.0 {
        return Ok(Duration::from_secs_f64(seconds.min(SECONDS_MAX)));
    }
    Err(invalid(format!(
        "{parameter} must be zero or more seconds, not {seconds}"
    )))
}

/// A duration argument, given as a number of seconds or as a `timedelta`.
pub(crate) struct Seconds(pub(crate) f64);

impl FromPyObject<'_, '_> for Seconds {
    type Error = PyErr;

    fn extract(value: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        let seconds = checked(&value).or_else(|error| match value.getattr("total_seconds") {
            Ok(total_seconds) => checked(&total_seconds.call0()?),
            Err(_) => Err(error),
        });
        seconds.map(Self)
    }
}

/// A string argument, for which a lone surrogate raises `InvalidArgument`.
pub(crate) struct Text(pub(crate) String);

impl FromPyObject<'_, '_> for Text {
    type Error = PyErr;

    fn extract(value: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        checked(&value).map(Self)
    }
}

/// Converts a timeout to the time at which it expires, where `None` means no limit.
pub(crate) fn deadline(seconds: Option<Seconds>) -> PyResult<Option<Instant>> {
    Ok(timeout(seconds)?.map(|timeout| Instant::now() + timeout))
}

/// Converts a timeout, where `None` means no limit.
pub(crate) fn timeout(seconds: Option<Seconds>) -> PyResult<Option<Duration>> {
    let seconds = seconds.map(|Seconds(seconds)| seconds);
    if seconds == Some(-1.0) {
        return Err(invalid(
            "timeout must be zero or more seconds, not -1: pass None to wait indefinitely",
        ));
    }
    seconds.map(|it| duration("timeout", it)).transpose()
}

/// Converts a lock name. A `str` is encoded as UTF-8.
pub(crate) fn name(name: &Bound<'_, PyAny>) -> PyResult<ResourceKey> {
    let bytes = if let Ok(text) = name.cast::<PyString>() {
        text.to_str()
            .map_err(|error| unrepresentable(name.py(), error))?
            .as_bytes()
    } else if let Ok(bytes) = name.cast::<PyBytes>() {
        bytes.as_bytes()
    } else {
        let given = name.get_type().name()?;
        let text = format!("name must be str or bytes, not {given}: pass str(name)");
        return Err(PyTypeError::new_err(text));
    };
    ResourceKey::new(bytes).map_err(invalid)
}

/// Converts a number of semaphore units.
pub(crate) fn units(given: i128, most: u64) -> PyResult<u64> {
    match u64::try_from(given) {
        Ok(units) if (1..=most).contains(&units) => Ok(units),
        _ => Err(invalid(format!(
            "units must be between 1 and {most}, not {given}"
        ))),
    }
}

/// Returns the wait mode for a timeout. A zero timeout is a try.
pub(crate) const fn wait_mode(timeout: Option<Duration>) -> WaitMode {
    match timeout {
        None => WaitMode::Forever,
        Some(Duration::ZERO) => WaitMode::Try,
        Some(timeout) => WaitMode::AtMost(timeout),
    }
}
