//! Order statistics of measured samples.
//!
//! All functions use the nearest-rank method, so each result is one of the samples. The median of
//! an even number of samples is the smaller of the two middle samples.

use std::time::Duration;

/// Returns the given percentile of samples in ascending order, or `None` if there are no samples.
///
/// Percentile 0 is the minimum and percentile 100 is the maximum.
pub fn percentile<T>(sorted: &[T], percent: usize) -> Option<&T> {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1))
}

/// Returns the median, or NaN if there are no samples.
pub fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    percentile(&samples, 50).copied().unwrap_or(f64::NAN)
}

/// Returns the median duration.
///
/// # Panics
///
/// Panics if there are no samples.
pub fn median_duration(mut samples: Vec<Duration>) -> Duration {
    samples.sort_unstable();
    *percentile(&samples, 50).expect("at least one sample")
}
