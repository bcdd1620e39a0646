//! Compile-time checks of "Requests and guards" in the documentation of `rm-types`. Apart from file
//! locks, they name only items of `rm-net`.

#![expect(dead_code, reason = "the functions only have to compile")]

use std::error::Error;
use std::time::{Duration, Instant};

use rm_net::dlm::Mode;
use rm_net::types::path::{PathMode, PathType};
use rm_net::{Client, Guarded, LockSpec, LockTransaction, LossSignal, LostReason, Waiter};

/// Checks that each request has a timeout, a deadline, the listed options and both ways to run.
macro_rules! requests {
    ($options:tt: $($request:expr),+ $(,)?) => { $(requests!(@one $options $request);)+ };
    (@one [$($option:tt)*] $request:expr) => {
        let _ = $request.timeout(Duration::ZERO) $($option)* .await;
        let _ = $request.deadline(Instant::now()) $($option)* .blocking();
    };
}

/// Checks the core methods of each guard.
macro_rules! guards {
    ($($request:expr => $release:ident),+ $(,)?) => {$(
        let guard = $request.await?;
        let _: (u64, bool, bool) = (guard.fence(), guard.is_valid(), guard.is_wanted());
        let _: (Option<Duration>, Option<LostReason>) = (guard.valid_for(), guard.why_lost());
        let _: (Waiter, LostReason) = (guard.wanted().await?, guard.lost().await);
        let signal: LossSignal = guard.loss_signal();
        guard.$release().await?;
        signal.await;
    )+};
}

async fn options(client: Client, of: LockTransaction) -> Result<(), Box<dyn Error>> {
    let time = Duration::ZERO;
    requests! {
        [.label(String::new()).label("").transaction(&of).priority(time).yields_within(time)]:
        client.rw_lock("a").write(),
        Guarded::new(client.rw_lock("a"), 0).write(),
        client.lock_all([LockSpec::write("a")]),
        client.resource::<PathType>("a").acquire(PathMode::Read),
        client.path_lock("a").write(),
        client.semaphore("a", 1).acquire(1),
        client.byte_range("a").write(..),
        client.dlm_lock("a").lock(Mode::Ex),
        client.id_range("a").next(),
        client.sequence("a").next(),
    }
    requests! {
        [.transaction(&of)]:
        client.resource::<PathType>("a").acquire(PathMode::Read).await?.convert(PathMode::Write),
        client.byte_range("a").read(..).await?.upgrade(..),
        client.dlm_lock("a").lock(Mode::Pr).await?.convert(Mode::Ex),
    }
    requests! {
        [.label(String::new()).label("")]:
        client.counter("a").add(1),
        client.transaction(),
    }
    requests! {
        []:
        client.rw_lock("a").upgradable_read().await?.upgrade(),
        client.snapshot([]),
        client.operation("a"),
        rm_file::FileLock::new("a").write(),
    }
    Client::connect("a").blocking()?;
    Ok(())
}

async fn core_methods(client: Client) -> Result<(), Box<dyn Error>> {
    guards! {
        client.rw_lock("a").write_owned() => release,
        client.resource::<PathType>("a").acquire_owned(PathMode::Read) => release,
        client.path_lock("a").write() => release,
        client.byte_range("a").write_owned(..) => release,
        client.dlm_lock("a").lock_owned(Mode::Ex) => release,
        client.semaphore("a", 1).acquire_owned(1) => release_all,
    }
    Ok(())
}

async fn upgrade_errors_can_be_boxed(client: Client) -> Result<(), Box<dyn Error + Send + Sync>> {
    let lock = client.rw_lock("a");
    drop(lock.upgradable_read().await?.upgrade().or_release().await?);
    drop(lock.upgradable_read_owned().await?.upgrade().await?);
    Ok(())
}

fn futures_can_move_between_threads(client: Client, of: LockTransaction) -> impl Send {
    (options(client.clone(), of), core_methods(client))
}
