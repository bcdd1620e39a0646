//! Well-known conflict tables as lock types.

rm_core::lock_type! {
    /// Multiple-granularity locks.
    pub(crate) struct Intention { id: 6_000, name: "intention" }
    pub(crate) enum Mode {
        IS: read, conflicts [X];
        IX: write, conflicts [S, SIX, X];
        S: read, conflicts [IX, SIX, X];
        SIX: write, conflicts [IX, S, SIX, X];
        X: write, conflicts [IS, IX, S, SIX, X];
    }
}

rm_core::lock_type! {
    /// The six modes of a distributed lock manager.
    pub(crate) struct Dlm { id: 6_001, name: "six-mode" }
    pub(crate) enum DlmMode {
        NL: read, conflicts [];
        CR: read, conflicts [EX];
        CW: write, conflicts [PR, PW, EX];
        PR: read, conflicts [CW, PW, EX];
        PW: write, conflicts [CW, PR, PW, EX];
        EX: write, conflicts [CR, CW, PR, PW, EX];
    }
}

rm_core::lock_type! {
    /// PostgreSQL's table locks, by their initials, from ACCESS SHARE to ACCESS EXCLUSIVE.
    pub(crate) struct PgTable { id: 6_002, name: "table" }
    pub(crate) enum TableMode {
        AS: read, conflicts [AE];
        RS: read, conflicts [E, AE];
        RE: write, conflicts [S, SRE, E, AE];
        SUE: write, conflicts [SUE, S, SRE, E, AE];
        S: read, conflicts [RE, SUE, SRE, E, AE];
        SRE: write, conflicts [RE, SUE, S, SRE, E, AE];
        E: write, conflicts [RS, RE, SUE, S, SRE, E, AE];
        AE: write, conflicts [AS, RS, RE, SUE, S, SRE, E, AE];
    }
}

rm_core::lock_type! {
    /// PostgreSQL's row locks.
    pub(crate) struct PgRow { id: 6_003, name: "row" }
    pub(crate) enum RowMode {
        KeyShare: read, conflicts [Update];
        Share: read, conflicts [NoKeyUpdate, Update];
        NoKeyUpdate: write, conflicts [Share, NoKeyUpdate, Update];
        Update: write, conflicts [KeyShare, Share, NoKeyUpdate, Update];
    }
}
