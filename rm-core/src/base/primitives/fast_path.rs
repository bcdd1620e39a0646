//! The kinds of fast path.

/// The kind of lock-free fast path that may grant a request. The resource type defines how much
/// credit each kind grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a hold is either exclusive or shared"
)]
pub enum FastPath {
    /// Shared with any number of holders of the same kind. See
    /// [`ResourceType::shared`](crate::resource::ResourceType::shared).
    Shared,
    /// Exclusive. See [`ResourceType::exclusive`](crate::resource::ResourceType::exclusive).
    Sole,
}

#[expect(non_upper_case_globals, reason = "used like a variant")]
impl FastPath {
    /// The standard name of [`Sole`](Self::Sole), for expressions and patterns.
    pub const Exclusive: Self = Self::Sole;
}
