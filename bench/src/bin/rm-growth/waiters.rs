//! One client with many requests for a lock that another client holds.

use rm_rwlock::RwLock;

use crate::fixture::{Fixture, Outcome, Phases, SHORT_LEASE, compare, print_header, submit};

/// The kinds of queues. In each, one of this many requests is a writer.
const QUEUES: [(&str, usize); 3] = [("readers", usize::MAX), ("writers", 1), ("10% writers", 10)];

pub(crate) async fn run(size: usize) -> Outcome {
    let sizes = [size / 16, size];
    print_header("waiter", sizes);
    for (name, period) in QUEUES {
        compare(name, sizes, async |count| measure(count, period).await).await?;
    }
    Ok(())
}

async fn measure(count: usize, period: usize) -> Outcome<Phases> {
    let mut fixture = Fixture::start(2, SHORT_LEASE).await?;
    let [lock, other] = [0, 1].map(|client| fixture.clients[client].rw_lock("hot"));
    let bystander = fixture.clients[1].rw_lock("other").write_owned().await?;
    let holder = other.write().await?;
    let queue = async || {
        let mut queue = Vec::new();
        for position in 1..=count {
            queue.push(submit(acquire(&lock, position % period == 0)).await?);
        }
        Outcome::Ok(queue)
    };
    fixture.begin().await?;
    let waiting = queue().await?;
    fixture.end("request").await?;
    drop(waiting);
    fixture.end("cancel, oldest first").await?;
    let waiting = queue().await?;
    let rival = submit(other.write()).await?;
    fixture.begin().await?;
    drop(holder);
    for request in waiting {
        request.await?;
    }
    drop(rival.await?);
    fixture.end("serve, while another client waits").await?;
    if !bystander.is_valid() {
        return Err("another client lost its lease".into());
    }
    drop(bystander);
    Ok(fixture.finish().await)
}

async fn acquire(lock: &RwLock, is_writer: bool) -> Outcome {
    if is_writer {
        drop(lock.write().await?);
    } else {
        drop(lock.read().await?);
    }
    Ok(())
}
