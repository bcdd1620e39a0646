//! Many disjoint byte ranges of one lock, acquired in a scattered order.

use crate::fixture::{Fixture, Outcome, Phases, compare, print_header, submit};

pub(crate) async fn run(size: usize) -> Outcome {
    let sizes = [size / 10, size];
    print_header("range", sizes);
    for (name, holders) in [("one client", 1), ("100 clients", 100)] {
        compare(name, sizes, async |count| measure(count, holders).await).await?;
    }
    Ok(())
}

async fn measure(count: usize, holders: usize) -> Outcome<Phases> {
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
        guards.push(files[index % holders].write(first..first + 4_096).await?);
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
