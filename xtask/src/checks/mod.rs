//! Checks of the source tree, the manifests and the manual.

pub(crate) mod alone;
#[cfg(test)]
mod documented;
pub(crate) mod layers;
pub(crate) mod lints;
#[cfg(test)]
mod log_targets;
pub(crate) mod oldest_deps;
#[cfg(test)]
mod pages;
pub(crate) mod platforms;
#[cfg(test)]
mod promises;
pub(crate) mod purity;
pub(crate) mod released_samples;
pub(crate) mod sizes;
