//! A worker process, which runs clients on command and prints their events.
//!
//! | Command | Events |
//! |---|---|
//! | `join NAME ENDPOINT SHARDS` | `owns NAME SHARD`, `drops NAME SHARD`, `sees NAME COUNT` |
//! | `campaign NAME ENDPOINT` | `owns NAME 0`, `drops NAME 0` |
//! | `watch NAME ENDPOINT` | `sees NAME LEADER` |
//! | `stop NAME` | Those of a graceful shutdown |

use std::collections::BTreeMap;
use std::time::Duration;

use rm_bench::client::builder;
use rm_bench::line_socket::Measured;
use rm_net::roles::Watch;
use rm_net::{Client, Observed, Term};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

const NAME: &str = "bench";
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs commands until standard input is closed.
pub(crate) fn run() -> Measured<()> {
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build()?;

    // Dropping a sender stops its client.
    let mut running = BTreeMap::new();
    for line in std::io::stdin().lines() {
        let words = Vec::from_iter(line?.split(' ').map(String::from));
        if words[0] == "stop" {
            running.remove(&words[1]);
            continue;
        }

        let (stop, stopped) = oneshot::channel::<()>();
        running.insert(words[1].clone(), stop);
        runtime.spawn(async move {
            let client = builder(&words[2]).name(&words[1]).await;
            let client = client.expect("the server accepts the client");
            let shutdown = async {
                let _ = stopped.await;
                let _report = client.shut_down_gracefully(SHUTDOWN_TIMEOUT).await;
            };
            tokio::join!(act(&client, &words), shutdown);
        });
    }
    Ok(())
}

async fn act(client: &Client, words: &[String]) {
    let name = client.name();
    match &*words[0] {
        "join" => {
            let group = client.group(NAME);
            let mut member = group.join(name, words[3].parse().expect("a number"));
            let own_shards = async {
                while let Some(shard) = member.next().await.expect("no error") {
                    let name = name.to_owned();
                    tokio::spawn(async move { own(&name, shard.index(), &shard).await });
                }
            };
            let list = report(name, group.watch(), |members| members.len().to_string());
            tokio::join!(own_shards, list);
        }
        "campaign" => {
            while let Some(term) = client.role(NAME).campaign(name).await.expect("no error") {
                own(name, 0, &term).await;
            }
        }
        _ => {
            let watch = client.role(NAME).watch();
            report(name, watch, |leader| {
                leader.map_or("none".into(), |peer| peer.label)
            })
            .await;
        }
    }
}

async fn own(name: &str, index: usize, term: &Term) {
    println!("owns {name} {index}");
    term.revoked().await;
    println!("drops {name} {index}");
}

async fn report<T: Clone + PartialEq>(name: &str, mut watch: Watch<T>, describe: fn(T) -> String) {
    while let Some(state) = watch.next().await.expect("no error") {
        match state {
            Observed::Known(state) => println!("sees {name} {}", describe(state)),
            Observed::Unknown => println!("sees {name} unknown"),
        }
    }
}
