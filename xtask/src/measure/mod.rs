//! Tasks that print measurements: benchmarks, comparisons and simulations.

pub(crate) mod bench;
pub(crate) mod peers;
pub(crate) mod scale;
pub(crate) mod simulate;
