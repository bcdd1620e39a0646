//! The rule that decides whether two rounds of reads form a consistent snapshot.

use crate::id::Version;

/// The versions, but not the values, returned by one round of reads at one server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "each field is part of the wire format"
)]
pub struct ReadRound {
    /// The version of each object. An absent object has version 0.
    pub versions: Vec<Version>,
    /// The version of the server's [last deletion](crate::Storage::last_deletion), if the server
    /// reports it.
    pub last_deletion: Option<Version>,
}

impl ReadRound {
    /// Returns `true` if no object changed between the `earlier` round of reads and this one.
    ///
    /// Equal versions do not prove that an absent object is unchanged, because it may have been
    /// created and deleted between the two rounds of reads.
    #[must_use]
    pub fn repeats(&self, earlier: &Self) -> bool {
        let has_no_deletion =
            self.last_deletion.is_some() && self.last_deletion == earlier.last_deletion;
        self.versions == earlier.versions && (has_no_deletion || !self.versions.contains(&0))
    }
}
