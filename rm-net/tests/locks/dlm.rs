//! Tests of six-mode locks between clients of one server, over loopback.

use std::time::Duration;

use rm_net::AcquireError;
use rm_net::dlm::Mode;
use rm_test_support::net::{Cluster, connect, within};

#[tokio::test]
async fn concurrent_holds_follow_the_classic_compatibility_table() {
    let cluster = Cluster::start().await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    for first in Mode::ALL {
        for second in Mode::ALL {
            let name = format!("{first}/{second}");
            let (held, asked) = (one.dlm_lock(&name), other.dlm_lock(&name));
            let guard = held.lock(first).await.expect("the lock is free");
            let concurrent = within("the attempt completes", asked.try_lock(second)).await;
            let is_there = concurrent.is_ok();
            assert_eq!(is_there, first.is_compatible_with(second), "{name}");
            drop(guard);
        }
    }
}

#[tokio::test]
async fn value_written_in_pw_is_readable_by_another_client() {
    let cluster = Cluster::start().await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    let (writes, reads) = (one.dlm_lock("vg0"), other.dlm_lock("vg0"));
    let reader = reads.lock(Mode::Cr).await.expect("the lock is free");
    for number in 0..20_u8 {
        let writer = writes
            .lock(Mode::Pw)
            .await
            .expect("PW is compatible with CR");
        writer.set_value([number]).expect("PW may write the value");
        let inspect = within("the read does not wait for the writer", reader.read_value()).await;
        let value = inspect
            .expect("the read succeeds")
            .expect("a value was written");
        assert_eq!(
            (&*value.bytes, value.may_be_stale()),
            (&[number][..], false)
        );
        drop(writer);
        let inspect = within("the read completes", reader.read_value()).await;
        let value = inspect
            .expect("there is no writer")
            .expect("a value was written");
        assert_eq!(
            (&*value.bytes, value.may_be_stale()),
            (&[number][..], false)
        );
    }
}

#[tokio::test]
async fn conversion_waits_for_another_client_and_precedes_a_new_request() {
    let cluster = Cluster::start().await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    let (here, there) = (one.dlm_lock("lv0"), other.dlm_lock("lv0"));
    let mut guard = here.lock(Mode::Pr).await.expect("the lock is free");
    let reader = there
        .lock(Mode::Pr)
        .await
        .expect("PR is compatible with PR");
    let mut late = Box::pin(there.lock_owned(Mode::Ex).timeout(Duration::from_secs(600)));
    let converted = async {
        tokio::select! {
            done = guard.convert(Mode::Pw) => done,
            _ = &mut late => panic!("the new request overtook the older conversion"),
        }
    };
    let release = async {
        let who = reader.wanted().await.expect("the guard is valid");
        assert!(["PW", "EX"].contains(&&*who.mode), "{who}");
        drop(reader);
    };
    let (done, ()) = within("the conversion completes", async {
        tokio::join!(converted, release)
    })
    .await;
    done.expect("the reader has released the lock");
    assert_eq!(guard.mode(), Mode::Pw);
    drop(guard);
    let late = within("the late request is granted", late).await;
    assert_eq!(late.expect("granted").mode(), Mode::Ex);
}

#[tokio::test]
async fn conversion_waits_behind_a_request_that_its_hold_does_not_block() {
    let cluster = Cluster::start().await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    let (here, there) = (one.dlm_lock("lv0"), other.dlm_lock("lv0"));
    let writer = here.lock(Mode::Cw).await.expect("the lock is free");
    let reader = tokio::spawn(there.lock_owned(Mode::Pr));
    writer.wanted().await.expect("the guard is valid");

    let mut guard = here.lock(Mode::Cr).await.expect("compatible with both");
    let early = guard.try_convert(Mode::Cw).await;
    assert!(matches!(early, Err(AcquireError::Busy { .. })), "{early:?}");

    drop(writer);
    drop(within("the reader is granted", reader).await);
    assert_eq!(guard.convert(Mode::Cw).await, Ok(()));
}

#[tokio::test]
async fn last_written_value_wins_despite_an_intervening_reader() {
    let cluster = Cluster::start().await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    let (writes, reads) = (one.dlm_lock("vg0"), other.dlm_lock("vg0"));
    let writer = writes.lock(Mode::Pw).await.expect("the lock is free");
    writer.set_value("one").expect("PW may write the value");
    drop(
        reads
            .lock(Mode::Cr)
            .await
            .expect("CR is compatible with PW"),
    );
    writer.set_value("two").expect("PW may write the value");
    drop(writer);
    let reader = reads.lock(Mode::Pr).await.expect("there is no writer");
    let value = reader
        .value()
        .expect("the lock is held")
        .expect("a value was written");
    assert_eq!(&*value.bytes, b"two");
}
