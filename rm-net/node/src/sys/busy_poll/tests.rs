//! Tests of busy polling, using a clock that advances only when it is read.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::Mutex;

use rm_core::runtime::block_on;

use super::*;
use crate::sys::executor::{Executor, Threads};
use crate::{Client, Node};

const START: Time = Time::ZERO.after(Duration::from_secs(3_600));
/// The time between two readings of the clock.
const STEP: Duration = Duration::from_micros(10);

/// Serializes the tests that depend on the process-wide [`set_busy_poll`] setting.
static SWITCH: Mutex<()> = Mutex::new(());

/// Returns `true` if this thread has ever polled.
fn has_polled() -> bool {
    POLLER.with_borrow(|poller| poller.budget.polled_at > Time::ZERO)
}

/// Returns a connected socket pair.
fn socket() -> (Arc<UnixStream>, UnixStream) {
    let (here, there) = UnixStream::pair().expect("sockets");
    (Arc::new(here), there)
}

/// Runs `poller` from `start` and returns how long it polled.
fn polled(poller: &mut Poller, start: Time) -> Duration {
    let mut readings = 0;
    poller.poll(|| {
        readings += 1;
        start.after(STEP * (readings - 1))
    });
    STEP * readings.saturating_sub(1)
}

/// Returns the fraction of one minute spent polling, if a poll is attempted every 50 µs and the
/// `n`th poll takes `spent(n)`.
fn share_of_time(spent: impl Fn(u32) -> Duration) -> f64 {
    let minute = Duration::from_secs(60);
    let (mut budget, mut now) = (PollBudget::new(), START);
    let (mut polls, mut sum) = (0, Duration::ZERO);
    while now < START.after(minute) {
        if budget.allows(now) {
            budget.settle(spent(polls));
            sum += spent(polls);
            now = now.after(spent(polls));
            polls += 1;
        }
        now = now.after(WINDOW / 2);
    }
    sum.div_duration_f64(minute)
}

#[test]
fn poll_of_idle_sockets_ends_after_window() {
    let (mut poller, (here, _there)) = (Poller::new(), socket());
    poller.note(&here, 1);
    assert_eq!(polled(&mut poller, START), WINDOW);
}

#[test]
fn poll_ends_when_any_socket_is_ready_without_reading_it() {
    let (mut poller, (here, mut there), (later, _open)) = (Poller::new(), socket(), socket());
    poller.note(&here, 1);
    poller.note(&later, 1);
    there.write_all(b"x").expect("room");
    assert_eq!(polled(&mut poller, START), STEP);
    drop(there);
    assert_eq!((&*here).read(&mut [0; 2]).expect("open"), 1);
}

#[test]
fn thread_does_not_poll_after_renewal_or_batch() {
    let (mut poller, (here, _there)) = (Poller::new(), socket());
    for messages in [0, MESSAGES_MAX + 1] {
        poller.note(&here, messages);
        assert_eq!(polled(&mut poller, START), Duration::ZERO, "{messages}");
    }
}

#[test]
fn one_message_causes_one_poll() {
    let (mut poller, (here, _there)) = (Poller::new(), socket());
    poller.note(&here, 1);
    polled(&mut poller, START);
    assert_eq!(polled(&mut poller, START.after(WINDOW)), Duration::ZERO);
}

#[test]
fn thread_without_budget_does_not_poll() {
    let (mut poller, (here, _there)) = (Poller::new(), socket());
    assert!(poller.budget.allows(START));
    poller.budget.settle(2 * BALANCE_MAX);
    poller.note(&here, 1);
    assert_eq!(polled(&mut poller, START), Duration::ZERO);
}

#[test]
fn poller_limits_sockets_and_skips_closed_ones() {
    let mut poller = Poller::new();
    for _ in 0..10 * SOCKETS_MAX {
        poller.messages = 0;
        poller.note(&socket().0, 1);
    }
    assert_eq!(poller.sockets.len(), SOCKETS_MAX);
    assert_eq!(polled(&mut poller, START), Duration::ZERO);
}

#[test]
fn busy_socket_is_not_displaced_by_many_quiet_ones() {
    let (mut poller, (busy, mut there)) = (Poller::new(), socket());
    there.write_all(b"x").expect("room");
    for (other, _open) in (0..2 * SOCKETS_MAX).map(|_| socket()) {
        poller.note(&busy, 1);
        poller.note(&other, 1);
        assert_eq!(polled(&mut poller, START), STEP);
    }
}

#[test]
fn failed_polls_take_one_percent_of_time() {
    // The second case simulates a poll that yields the CPU to a thread that then runs for a long
    // time.
    for spent in [WINDOW, 30 * WINDOW] {
        let share = share_of_time(|_| spent);
        assert!((0.009..0.011).contains(&share), "{spent:?}: {share}");
    }
}

#[test]
fn polling_continues_while_four_in_five_polls_succeed() {
    let failing_one_in = |count| share_of_time(|n| if n % count == 0 { WINDOW } else { STEP });
    assert!(failing_one_in(5) > 0.3, "{}", failing_one_in(5));
    assert!(failing_one_in(3) < 0.03, "{}", failing_one_in(3));
}

#[test]
fn process_stopped_during_poll_polls_again_immediately() {
    let (mut budget, stop) = (PollBudget::new(), Duration::from_secs(10));
    assert!(budget.allows(START));
    budget.settle(stop);
    assert!(budget.allows(START.after(stop)));
}

#[test]
fn no_thread_polls_while_disabled() {
    let _alone = SWITCH.lock();
    let (here, _there) = socket();
    let have_polled = [false, true].map(|is_on| {
        set_busy_poll(is_on);
        note_messages(&here, 1);
        before_sleep();
        has_polled()
    });
    assert_eq!(have_polled, [false, true]);
}

#[test]
fn client_and_server_threads_poll_on_multiple_cpus() {
    let _alone = SWITCH.lock();
    set_busy_poll(true);
    let dir = tempfile::tempdir().expect("a directory");
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = block_on(server.start()).expect("it starts");
    let address = server.addresses()[0].to_string();
    let client = block_on(Client::connect(&address)).expect("it listens");
    let executors = [Executor::for_client, Executor::for_server];
    let mut have_polled = [false; 2];
    for name in 0..1_000 {
        let lock = client.rw_lock(format!("lock-{name}"));
        drop(lock.write().blocking().expect("free"));
        for (executor, has) in executors.iter().zip(&mut have_polled) {
            let executor = executor(Threads::Own).expect("it runs");
            *has |= block_on(executor.run(async { has_polled() })).expect("it runs");
        }
        if have_polled == [true; 2] {
            break;
        }
    }
    let has_several = thread::available_parallelism().is_ok_and(|count| count.get() > 1);
    assert_eq!(have_polled, [has_several; 2]);
}
