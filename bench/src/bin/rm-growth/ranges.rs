//! Many byte ranges of one lock, acquired in a scattered order.

use rm_types::byte_range::{Mode, WAITING_MAX};

use crate::fixture::{Fixture, Outcome, Phases, SHORT_LEASE, compare, print_header, submit};

pub(crate) async fn run(size: usize) -> Outcome {
    let sizes = [size / 10, size];
    print_header("range", sizes);
    for (name, holders, mode) in [
        ("one client", 1, Mode::Write),
        ("100 clients", 100, Mode::Write),
        ("overlapping readers", 1, Mode::Read),
    ] {
        compare(name, sizes, async |count| hold(count, holders, mode).await).await?;
    }
    println!();
    let sizes = [4, 1].map(|divisor| size.min(WAITING_MAX) / divisor);
    print_header("waiting range", sizes);
    compare("distinct ranges", sizes, wait).await
}

/// Lets one client wait for each of the ranges that another client holds.
async fn wait(count: usize) -> Outcome<Phases> {
    let mut fixture = Fixture::start(2, SHORT_LEASE).await?;
    let [holder, waiter] = [0, 1].map(|client| fixture.clients[client].byte_range("file"));
    let ranges = (0..count as u64).map(|index| 10 * index..10 * index + 5);
    let (mut guards, mut requests) = (Vec::new(), Vec::new());
    for range in ranges.clone() {
        guards.push(holder.write(range).await?);
    }
    let bystander = holder.write(u64::MAX..).await?;
    fixture.begin().await?;
    for range in ranges {
        requests.push(submit(waiter.write(range)).await?);
    }
    guards[count - 1].wanted().await?;
    fixture.end("request").await?;
    drop(guards);
    for request in requests {
        drop(request.await?);
    }
    fixture.end("serve").await?;
    if !bystander.is_valid() {
        return Err("a client lost its lease".into());
    }
    drop(bystander);
    Ok(fixture.finish().await)
}

/// Acquires and releases ranges. Writers are disjoint, and each reader overlaps most others.
async fn hold(count: usize, holders: usize, mode: Mode) -> Outcome<Phases> {
    let mut fixture = Fixture::start(holders + 1, "15s").await?;
    let files: Vec<_> = fixture
        .clients
        .iter()
        .map(|it| it.byte_range("file"))
        .collect();
    // Another client holds one byte, so that the server lends each range separately.
    let last_byte = files[holders].write(u64::MAX..).await?;
    let mut guards = Vec::new();
    fixture.begin().await?;
    for index in 0..count {
        let first = (index as u64 * 7_919 % 1_000_003) * 8_192;
        let file = &files[index % holders];
        guards.push(match mode {
            Mode::Read => file.read(first..first + (1 << 32) + 1).await?,
            Mode::Write => file.write(first..first + 4_096).await?,
        });
    }
    fixture.end("acquire").await?;
    if !guards.iter().all(|guard| guard.is_valid()) {
        return Err("a range was lost".into());
    }
    drop(last_byte);
    fixture.begin().await?;
    let whole = submit(files[holders].write(..)).await?;
    guards[0].wanted().await?;
    drop(guards);
    drop(whole.await?);
    fixture.end("release, while a writer waits for all").await?;
    Ok(fixture.finish().await)
}
