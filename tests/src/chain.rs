//! A small conflict table that needs several class groups.

rm_core::lock_type! {
    /// Four shared modes, each of which conflicts with its neighbors, and an exclusive mode. A
    /// request for `A` can need a class change while it also waits for `E`.
    pub struct Chain { id: 6_200, name: "chain" }
    /// The modes of [`Chain`].
    pub enum Link {
        /// The first shared mode.
        A: read, conflicts [B, E];
        /// The second shared mode.
        B: write, conflicts [A, C];
        /// The third shared mode.
        C: read, conflicts [B, D];
        /// The fourth shared mode.
        D: write, conflicts [C];
        /// The exclusive mode.
        E: write, conflicts [A, E];
    }
}
