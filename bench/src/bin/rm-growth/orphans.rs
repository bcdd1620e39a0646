//! The adoption of many orphaned DLM locks.

use rm_dlm::Mode;
use rm_dlm::manager::{Call, Flags, Join, Manager, Status};

use crate::fixture::{Fixture, Outcome, Phases, compare, print_header};

pub(crate) async fn run(size: usize) -> Outcome {
    let sizes = [size / 10, size];
    print_header("lock", sizes);
    compare("orphaned DLM locks", sizes, measure).await
}

async fn measure(count: usize) -> Outcome<Phases> {
    let mut fixture = Fixture::start(1, "15s").await?;
    let (domain, runtime) = (
        fixture.clients[0].domain().clone(),
        tokio::runtime::Handle::current(),
    );
    let manager = Manager::new(domain, move |task| drop(runtime.spawn(task)));
    let space = manager.join("volumes", Join::New).await?;
    let (former, successor) = (space.session(1), space.session(2));
    let call = |index, flags| Call::lock(format!("lock/{index}"), Mode::Ex).flags(flags);
    for index in 0..count {
        let id = former.lock(call(index, Flags::PERSISTENT))?;
        if former.outcome(id).await.status != Status::Granted {
            return Err("a persistent lock was not granted".into());
        }
    }
    drop(former);
    fixture.begin().await?;
    // Start in the middle, so that a linear search from either end is slow.
    for index in (count / 2..count).chain(0..count / 2) {
        successor.lock(call(index, Flags::ORPHAN))?;
    }
    fixture.end("adopt").await?;
    Ok(fixture.finish().await)
}
