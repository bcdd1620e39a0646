//! Reads the restart delay from a systemd unit.

use std::path::Path;
use std::time::Duration;

/// The value that systemd uses if the unit has no `RestartSec`.
const DEFAULT: &str = "100ms";

/// Returns the `RestartSec` of the unit file at `path`.
pub(super) fn restart_delay(path: &Path) -> Result<Duration, String> {
    let file = path.display();
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|error| format!("cannot read {file}: {error}"))?;
    let mut values = text
        .lines()
        .filter_map(|line| line.strip_prefix("RestartSec="));
    let value = values.next_back().unwrap_or(DEFAULT).trim();

    let (number, units_per_second) = match value.strip_suffix("ms") {
        Some(number) => (number, 1_000.0),
        None => (value.strip_suffix('s').unwrap_or(value), 1.0),
    };
    let seconds = number
        .parse::<f64>()
        .ok()
        .map(|number| number / units_per_second);
    let delay = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    delay.ok_or_else(|| format!("cannot parse RestartSec={value} in {file}; use the unit s or ms"))
}
