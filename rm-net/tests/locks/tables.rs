//! Tests of published conflict tables over a socket. The clients use `lock_type!`, and the server
//! declares the same table at run time, as `rmd --lock-types` does.

use core::time::Duration;

use rm_core::id::TypeId;
use rm_core::modes::{ConflictTable, DeclaredType, ModeDescription, ModeTable};
use rm_core::runtime::AcquireError;
use rm_net::Client;
use rm_test_support::net::Cluster;

rm_net::lock_type! {
    struct SqlServer { id: 6000, name: "sql-server" }
    enum SqlServerMode {
        IS: read, conflicts [X, SchM, BU];
        S: read, conflicts [IX, SIX, X, SchM, BU];
        U: read, conflicts [U, IX, SIX, X, SchM, BU];
        IX: write, conflicts [S, U, SIX, X, SchM, BU];
        SIX: write, conflicts [S, U, IX, SIX, X, SchM, BU];
        X: write, conflicts [IS, S, U, IX, SIX, X, SchM, BU];
        SchS: read, conflicts [SchM];
        SchM: write, conflicts [IS, S, U, IX, SIX, X, SchS, SchM, BU];
        BU: write, conflicts [IS, S, U, IX, SIX, X, SchM];
    }
}

rm_net::lock_type! {
    struct Lustre { id: 6000, name: "lustre" }
    enum LustreMode {
        NL: read, conflicts [];
        CR: read, conflicts [EX, GROUP, COS];
        CW: write, conflicts [PR, PW, EX, GROUP, COS];
        PR: read, conflicts [CW, PW, EX, GROUP, COS];
        PW: write, conflicts [CW, PR, PW, EX, GROUP, COS];
        EX: write, conflicts [CR, CW, PR, PW, EX, GROUP, COS];
        GROUP: write, conflicts [CR, CW, PR, PW, EX, COS];
        COS: write, conflicts [CR, CW, PR, PW, EX, GROUP];
    }
}

rm_net::lock_type! {
    struct Windows { id: 6000, name: "windows" }
    enum WindowsMode {
        RshareR: read, conflicts [RshareW, WshareR, WshareW, WshareRW, RWshareR, RWshareW, RWshareRW];
        RshareW: read, conflicts [RshareR, RshareW, RshareRW, WshareW, RWshareR, RWshareW, RWshareRW];
        RshareRW: read, conflicts [RshareW, WshareW, RWshareW];
        WshareR: write, conflicts [RshareR, WshareR, WshareW, WshareRW, RWshareR, RWshareW, RWshareRW];
        WshareW: write, conflicts [RshareR, RshareW, RshareRW, WshareR, RWshareR, RWshareW, RWshareRW];
        WshareRW: write, conflicts [RshareR, WshareR, RWshareR];
        RWshareR: write, conflicts [RshareR, RshareW, WshareR, WshareW, WshareRW, RWshareR, RWshareW, RWshareRW];
        RWshareW: write, conflicts [RshareR, RshareW, RshareRW, WshareR, WshareW, RWshareR, RWshareW, RWshareRW];
        RWshareRW: write, conflicts [RshareR, RshareW, WshareR, WshareW, RWshareR, RWshareW];
    }
}

fn table_of<T: ConflictTable>() -> ModeTable {
    let describe = |&mode: &T::Mode| {
        let cells = T::MODES.iter().map(|&other| T::conflict(mode, other));
        ModeDescription {
            name: format!("{mode:?}"),
            is_read_only: T::is_read_only(mode),
            conflicts: cells.enumerate().map(|(at, it)| u16::from(it) << at).sum(),
        }
    };
    ModeTable(T::MODES.iter().map(describe).collect())
}

/// Starts a server that declares `table`, and connects two clients that have the type `T`.
async fn connect<T: ConflictTable>(table: &ModeTable) -> (Cluster, [Client; 2]) {
    let declared = DeclaredType::new(TypeId(6_000), T::NAME, table).expect("valid");
    let cluster = Cluster::with(|it| it.register(declared)).await;
    let client = || cluster.client_with("client", |builder| builder.register(T::default()));
    let clients = [client().await, client().await];
    (cluster, clients)
}

async fn assert_each_cell<T: ConflictTable>() {
    let (_cluster, clients) = connect::<T>(&table_of::<T>()).await;
    let locks = clients.each_ref().map(|it| it.resource::<T>("x"));
    for &held in T::MODES {
        let _guard = locks[0].acquire(held).await.expect("free");
        for (lock, &mode) in locks
            .iter()
            .flat_map(|it| T::MODES.iter().map(move |mode| (it, mode)))
        {
            if T::conflict(held, mode) {
                let outcome = lock.try_acquire(mode).await;
                assert!(
                    matches!(outcome, Err(AcquireError::Busy { .. })),
                    "{held:?}, {mode:?}"
                );
            } else {
                let outcome = lock.acquire(mode).timeout(Duration::from_secs(30)).await;
                assert!(outcome.is_ok(), "{held:?}, {mode:?}");
            }
        }
    }
}

#[tokio::test]
async fn sql_server_modes_conflict_as_published() {
    assert_each_cell::<SqlServer>().await;
}

#[tokio::test]
async fn lustre_modes_conflict_as_published() {
    assert_each_cell::<Lustre>().await;
}

#[tokio::test]
async fn windows_share_modes_conflict_as_published() {
    assert_each_cell::<Windows>().await;
}

/// The capital of this table is too long to send, so the nodes compare its digest.
#[tokio::test]
async fn mismatch_error_names_the_modes_that_differ() {
    type Change = fn(&mut Vec<ModeDescription>);
    let changes: [(Change, _); 4] = [
        (
            |it| it[0].conflicts |= 1,
            "`RshareR` conflicts with `RshareR` on the server but not",
        ),
        (
            |it| it[0].name = "R".into(),
            "the mode `R` exists on the server but not on this node",
        ),
        (
            |it| it[0].is_read_only = false,
            "`RshareR` is a write mode on the server but a read",
        ),
        (
            |it| {
                let (first, rest) = it.split_at_mut(1);
                core::mem::swap(&mut first[0].name, &mut rest[0].name);
            },
            "the modes have one order on the server",
        ),
    ];
    for (change, expected) in changes {
        let mut table = table_of::<Windows>();
        change(&mut table.0);
        let (_cluster, [client, _]) = connect::<Windows>(&table).await;
        let lock = client.resource::<Windows>("x");
        let error = lock
            .acquire(WindowsMode::RshareRW)
            .await
            .expect_err(expected);
        assert!(error.to_string().contains(expected), "{error}");
    }
}
