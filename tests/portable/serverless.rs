//! Tests of everything that a Windows service can do without a server.

#![cfg(windows)]

use std::error::Error;
use std::io::Read as _;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use rm_net::fenced_file::{FencedFile, FencedFileError};
use rm_net::{Client, Node};
use rm_node::clock::BootClock;

include!(concat!(env!("OUT_DIR"), "/lock_type.rs"));

type Outcome = Result<(), Box<dyn Error>>;

#[track_caller]
fn assert_advises(error: impl Error, remedy: &str) {
    let text = error.to_string();
    assert!(
        text.contains("not available on Windows") && text.contains(remedy),
        "{text}"
    );
}

#[test]
fn model_of_the_readme_passes() {
    include!(concat!(env!("OUT_DIR"), "/model.rs"));
}

#[test]
fn model_finds_an_update_under_a_read_lock() {
    let outcome = rm_loom::app::Model::lenient().try_check(|world| {
        let count = world.shared("count", 0);
        for name in ["web-1", "web-2"] {
            let count = count.clone();
            world.node(name).spawn(async move |node| {
                let _guard = node.rw_lock("count").read_owned().await?;
                count.set(count.get() + 1);
                Ok(())
            });
        }
        world.finally(move || assert_eq!(count.get(), 2, "lost update"));
    });

    let failure = outcome.expect_err("readers overlap").to_string();
    assert!(failure.contains("lost update"), "{failure}");
}

#[test]
fn verifier_accepts_a_sound_type() -> Outcome {
    // The README's type takes too long without optimization.
    rm_net::lock_type! {
        struct Door { id: 5_002, name: "door" }
        enum DoorMode {
            Enter: write, conflicts [Enter];
        }
    }
    rm_net::verify::verify_table(Door)?;
    Ok(())
}

#[tokio::test]
async fn in_process_request_waits_for_the_holder() -> Outcome {
    let lock = Client::in_process().rw_lock("x");
    let writer = lock.write().await?;
    assert!(
        lock.read()
            .timeout(Duration::from_millis(20))
            .await
            .is_err()
    );

    drop(writer);
    drop(lock.try_read().await?);
    Ok(())
}

#[tokio::test]
async fn lock_type_of_the_readme_follows_its_table() -> Outcome {
    let client = Client::builder().register(Journal).in_process();
    let journal = client.resource::<Journal>("orders");
    let _first = journal.acquire(Mode::Append).await?;
    assert!(journal.try_acquire(Mode::Append).await.is_ok());
    assert!(journal.try_acquire(Mode::Read).await.is_err());
    Ok(())
}

#[tokio::test]
async fn client_connects_again_after_the_connection_closes() -> Outcome {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    let _client = Client::from_env().endpoint(address).await?;

    let (greeted, greetings) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = greeted.send(stream.read_exact(&mut [0; 4]));
        }
    });
    for _ in 0..2 {
        greetings.recv_timeout(Duration::from_secs(60))??;
    }
    Ok(())
}

#[test]
fn lease_clock_runs_at_the_rate_of_real_time() {
    let pause = Duration::from_secs(1);
    let started = Instant::now();
    let before = BootClock::new().now();
    std::thread::sleep(pause);

    let measured = BootClock::new().now().since(before);
    assert!(
        (pause / 2..started.elapsed() * 2).contains(&measured),
        "{measured:?}"
    );
}

#[test]
fn fenced_file_rejects_a_stale_token() -> Outcome {
    let dir = tempfile::tempdir()?;
    let file = FencedFile::new(dir.path().join("file"))?;
    file.write(101, b"old")?;
    file.write(105, b"new")?;

    assert!(matches!(
        file.write(101, b"late"),
        Err(FencedFileError::Refused { .. })
    ));
    assert_eq!(file.read(105)?.as_deref(), Some(&b"new"[..]));
    Ok(())
}

#[test]
#[clippy::msrv = "1.89"]
fn fenced_file_is_busy_while_its_lock_file_is_locked() -> Outcome {
    let dir = tempfile::tempdir()?;
    let other = std::fs::File::create(dir.path().join("file.lock"))?;
    other.try_lock()?;

    let written = FencedFile::new(dir.path().join("file"))?.write(101, b"");
    assert!(
        matches!(written, Err(FencedFileError::Busy { .. })),
        "{written:?}"
    );
    Ok(())
}

#[tokio::test]
async fn unix_socket_is_refused_with_a_remedy() {
    let connected = Client::from_env().endpoint("unix:missing.sock").await;
    assert_advises(connected.unwrap_err(), "use a host and port");
}

#[tokio::test]
async fn state_file_is_refused_with_a_remedy() -> Outcome {
    let dir = tempfile::tempdir()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = Client::from_env().endpoint(listener.local_addr()?.to_string());

    let connected = client.state_file(dir.path().join("state")).await;
    assert_advises(connected.unwrap_err(), "do not set `state_file`");
    assert_eq!(dir.path().read_dir()?.count(), 0);
    Ok(())
}

#[tokio::test]
async fn data_directory_is_refused_with_a_remedy() -> Outcome {
    let dir = tempfile::tempdir()?;
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());

    assert_advises(server.start().await.unwrap_err(), "Client::in_process()");
    assert_eq!(dir.path().read_dir()?.count(), 0);
    Ok(())
}
