//! Path locks built from a conflict table, as in docs/tutorial/lock-type.md.

use rm_net::{AcquireError, Client, OwnedLockGuard};

rm_net::lock_type! {
    /// A lock on one file or directory.
    struct Tree { id: 5_003, name: "tree" }
    enum Mode {
        IS: read, conflicts [X];
        IX: write, conflicts [S, SIX, X];
        S: read, conflicts [IX, SIX, X];
        SIX: write, conflicts [IX, S, SIX, X];
        X: write, conflicts [IS, IX, S, SIX, X];
    }
}

/// Locks `path` and everything below it. The last guard is that of the path itself.
async fn lock_path(
    client: &Client,
    path: &str,
    mode: Mode,
) -> Result<Vec<OwnedLockGuard<Tree>>, AcquireError> {
    let intention = match mode {
        Mode::IS | Mode::S => Mode::IS,
        Mode::IX | Mode::SIX | Mode::X => Mode::IX,
    };
    let mut guards = Vec::new();
    for (end, _) in path.match_indices('/') {
        let ancestor = client.resource::<Tree>(&path[..end]);
        guards.push(ancestor.acquire_owned(intention).await?);
    }
    let target = client.resource::<Tree>(path);
    guards.push(target.acquire_owned(mode).await?);
    Ok(guards)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), AcquireError> {
    let client = Client::builder().name("web").register(Tree).in_process();

    // Unrelated paths do not wait for each other.
    let notes = lock_path(&client, "users/ann/notes", Mode::X).await?;
    let _ben = lock_path(&client, "users/ben", Mode::S).await?;

    // A writer excludes readers of every directory above it.
    let users = client.resource::<Tree>("users");
    if let Err(error) = users.try_acquire(Mode::S).await {
        println!("{error}");
    }

    drop(notes);
    let mut guard = users.acquire(Mode::S).label("backup").await?;
    guard.convert(Mode::SIX).await?;
    guard.downgrade(Mode::IS)?;
    println!("holding users in {:?}", guard.mode());
    Ok(())
}
