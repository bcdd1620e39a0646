//! Locks of six modes between clients of one server, over loopback.

use std::time::Duration;

use rm_net::dlm::Mode;
use rm_test_support::net::{Cluster, connect, within};

/// Longer than any test waits.
const LEASE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn two_clients_hold_at_once_where_the_classic_table_says_so() {
    let cluster = Cluster::new(LEASE).await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    for first in Mode::ALL {
        for second in Mode::ALL {
            let name = format!("{first}/{second}");
            let (held, asked) = (one.dlm_lock(&name), other.dlm_lock(&name));
            let guard = held.lock(first).await.expect("nobody else is there");
            let beside = within("it is decided", asked.try_lock(second)).await;
            let is_there = beside.is_ok();
            assert_eq!(is_there, first.is_compatible_with(second), "{name}");
            drop(guard);
        }
    }
}

#[tokio::test]
async fn a_value_that_one_client_writes_in_pw_is_read_by_the_other_in_any_mode() {
    let cluster = Cluster::new(LEASE).await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    let (writes, reads) = (one.dlm_lock("vg0"), other.dlm_lock("vg0"));
    let reader = reads.lock(Mode::Cr).await.expect("it is free");
    for number in 0..20_u8 {
        let writer = writes.lock(Mode::Pw).await.expect("CR is not in the way");
        writer.set_value([number]).expect("PW writes");
        let look = within("it waits for no writer", reader.read_value()).await;
        let value = look.expect("it is read").expect("it was written");
        assert_eq!((&*value.bytes, value.is_doubtful()), (&[number][..], false));
        drop(writer);
        let look = within("it is read", reader.read_value()).await;
        let value = look.expect("nobody writes").expect("it was written");
        assert_eq!((&*value.bytes, value.is_doubtful()), (&[number][..], false));
    }
}

#[tokio::test]
async fn a_conversion_waits_for_another_client_and_goes_before_a_new_request() {
    let cluster = Cluster::new(LEASE).await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    let (here, there) = (one.dlm_lock("lv0"), other.dlm_lock("lv0"));
    let mut guard = here.lock(Mode::Pr).await.expect("it is free");
    let reader = there.lock(Mode::Pr).await.expect("PR goes with PR");
    let mut late = Box::pin(there.lock_owned(Mode::Ex).timeout(Duration::from_secs(60)));
    let converted = async {
        tokio::select! {
            done = guard.convert(Mode::Pw) => done,
            _ = &mut late => panic!("the conversion is older than it"),
        }
    };
    let release = async {
        let who = reader.wanted().await.expect("it is valid");
        assert!(["PW", "EX"].contains(&&*who.mode), "{who}");
        drop(reader);
    };
    let (done, ()) = within("it converts", async { tokio::join!(converted, release) }).await;
    done.expect("the reader is gone");
    assert_eq!(guard.mode(), Mode::Pw);
    drop(guard);
    let late = within("the late one has its turn", late).await;
    assert_eq!(late.expect("granted").mode(), Mode::Ex);
}

#[tokio::test]
async fn of_two_values_that_one_holder_writes_the_last_is_read_whoever_came_in_between() {
    let cluster = Cluster::new(LEASE).await;
    let one = connect(&cluster.endpoint, "one").await;
    let other = connect(&cluster.endpoint, "other").await;
    let (writes, reads) = (one.dlm_lock("vg0"), other.dlm_lock("vg0"));
    let writer = writes.lock(Mode::Pw).await.expect("it is free");
    writer.set_value("one").expect("PW writes");
    drop(reads.lock(Mode::Cr).await.expect("CR goes with PW"));
    writer.set_value("two").expect("PW writes");
    drop(writer);
    let reader = reads.lock(Mode::Pr).await.expect("nobody writes");
    let value = reader.value().expect("it holds").expect("it was written");
    assert_eq!(&*value.bytes, b"two");
}
