//! The lock services that a service has replaced.
//!
//! An origin's number is random. A server learns the number of an earlier service only from its
//! data directory or from the cluster coordinator, so an unrelated server cannot name it.

/// Maximum number of ancestors of a service. A reset adds at most two, so a client recognizes the
/// successor of its cluster after at least eight resets in a row.
pub const ANCESTORS_MAX: usize = 16;

/// The [origins](super::Origin::run) of the services that a lock service continues, newest first.
///
/// Collecting more than [`ANCESTORS_MAX`] distinct origins keeps the first ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ancestors {
    runs: [u64; ANCESTORS_MAX],
    count: usize,
}

impl Ancestors {
    /// Returns the number of each origin.
    #[must_use]
    pub fn runs(&self) -> &[u64] {
        &self.runs[..self.count]
    }
}

impl FromIterator<u64> for Ancestors {
    fn from_iter<I: IntoIterator<Item = u64>>(runs: I) -> Self {
        let mut ancestors = Self::default();
        for run in runs {
            if ancestors.count < ANCESTORS_MAX && !ancestors.runs().contains(&run) {
                ancestors.runs[ancestors.count] = run;
                ancestors.count += 1;
            }
        }
        ancestors
    }
}
