//! Leader election with several candidates and one leader at a time.
//!
//! Run it with `cargo run -p rm-net --example leader_election`.
//!
//! The part to copy is [`candidate`]. A candidate campaigns for a role, and is the leader until its
//! term is revoked:
//!
//! - **The fencing token is the leader's term number.** It increases with each leader. Every
//!   command from a leader carries its term, and receivers reject lower terms. A leader that was
//!   replaced while it was suspended therefore has no effect.
//! - **The other candidates are standbys.** They wait in a queue, and the first one is elected next.
//! - **A leader steps down by dropping its term,** and the next one takes over immediately. A
//!   leader that dies is replaced when its lease expires. A leader that is cut off or suspended
//!   learns of the loss through `revoked` and campaigns again.
//!
//! The rest of the file runs a scenario with three processes. The first leader is killed, the
//! second is suspended past its lease, and the third is asked to exit.

mod children;

use std::error::Error;
use std::time::Duration;

use children::{Children, wait_for_exit_request};
use rm_net::{Client, Node};
use rustix::process::Signal;

type Failure = Box<dyn Error + Send + Sync>;

/// The shortest possible lease. After a leader dies, there is no leader for up to this time. A
/// longer lease tolerates longer pauses.
const LEASE: Duration = Duration::from_secs(1);

/// Runs as a candidate until the process is asked to exit.
async fn candidate(name: &str, address: &str) -> Result<(), Failure> {
    let client = Client::from_env().name(name).endpoint(address).await?;
    let role = client.role("scheduler/leader");
    let campaign = async {
        while let Some(term) = role.campaign(name).await? {
            println!("{name} leads, term {}", term.fence());
            tokio::select! {
                () = lead(term.fence()) => {}
                () = term.revoked() => println!("{name} is no longer the leader"),
            }
        }
        Ok::<(), Failure>(())
    };

    // Canceling the campaign drops the term, which elects the next leader.
    tokio::select! {
        ended = campaign => ended?,
        () = wait_for_exit_request() => println!("{name} exits"),
    }
    client.close().await;
    Ok(())
}

/// Performs the leader's work. Each command that the leader sends should carry its term number,
/// which is the lock's fencing token.
async fn lead(_term: u64) {
    std::future::pending().await
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [name, address] => candidate(name, address).await,
        _ => election().await,
    }
}

async fn election() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let server = Node::builder().listen("127.0.0.1:0").lease(LEASE);
    let server = server.data_dir(dir.path()).start().await?;
    let address = server
        .local_addr()
        .ok_or("the server is not listening")?
        .to_string();
    tokio::task::spawn_blocking(move || play(&address)).await??;
    server.stop().await;
    Ok(())
}

fn play(address: &str) -> Result<(), Failure> {
    let mut candidates = Children::new();
    for name in ["anna", "ben", "carla"] {
        candidates.start(name, &[name, address])?;
    }
    let (first, first_term) = elected(&candidates)?;
    println!("-- {first} is killed");
    candidates.signal(&first, Signal::KILL)?;

    let (second, second_term) = elected(&candidates)?;
    println!("-- {second} is suspended for longer than its lease");
    candidates.signal(&second, Signal::STOP)?;

    let (third, third_term) = elected(&candidates)?;
    println!("-- {second} resumes");
    candidates.signal(&second, Signal::CONT)?;
    candidates.next(&format!("{second} is no longer the leader"))?;

    println!("-- {third} is asked to exit");
    candidates.request_exit(&third);
    let (last, last_term) = elected(&candidates)?;
    candidates.join()?;
    let terms = [first_term, second_term, third_term, last_term];
    if !terms.is_sorted_by(|one, next| one < next) || last != second || first == second {
        return Err(format!("terms {terms:?} of {first}, {second}, {third}, {last}").into());
    }
    println!("four leaders were elected in succession, and their terms rose");
    Ok(())
}

/// Waits for the next election and returns the leader's name and term.
fn elected(candidates: &Children) -> Result<(String, u64), Failure> {
    let line = candidates.next(" leads, term ")?;
    let (name, term) = line
        .split_once(" leads, term ")
        .ok_or("malformed leader line")?;
    Ok((name.into(), term.parse()?))
}
