//! The member process, which keeps incrementing a counter for each of its shards.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use rm_net::{Client, Group, Observed, Shard};
use rm_test_support::net::{TIMEOUT, now};
use rm_test_support::process::Running;
use tokio::io::AsyncReadExt as _;

use super::{LEASE, SHARDS};

/// The variable with the process's name, its endpoints and the storage's address.
const SETTINGS: &str = "RM_TEST_MEMBER";

/// How long an owner works between its load and its save. Most pauses then fall in between.
const WORK: Duration = Duration::from_millis(50);

/// Starts a member, which shuts down gracefully when its standard input is closed.
pub(super) fn start(name: &str, endpoints: &str, storage: &str) -> Running {
    let mut command = Command::new(std::env::current_exe().expect("the test program"));
    command.args(["--exact", "roles::member::process"]);
    command.env(SETTINGS, format!("{name} {endpoints} {storage}"));
    Running::start(command)
}

/// Starts a process that watches the group without joining it, and has the server's lease.
pub(super) fn start_watcher(endpoints: &str, storage: &str) -> Running {
    start("watcher", endpoints, storage)
}

struct StorageClient {
    name: String,
    connection: BufReader<TcpStream>,
}

impl StorageClient {
    fn connect(name: &str, address: &str) -> Self {
        let connection = TcpStream::connect(address).expect("the storage listens");
        Self {
            name: name.into(),
            connection: BufReader::new(connection),
        }
    }

    fn call(&mut self, request: &str) -> String {
        let line = format!("{} {request}\n", self.name);
        self.connection
            .get_ref()
            .write_all(line.as_bytes())
            .unwrap();
        let mut answer = String::new();
        self.connection.read_line(&mut answer).unwrap();
        answer.trim().into()
    }
}

async fn serve(shard: Shard, mut storage: StorageClient) {
    let id = format!("{} {}", shard.index(), shard.fence());
    let work = async {
        loop {
            // The lock was granted before this time, and is still held if it is valid afterward.
            let time = now().as_nanos();
            if shard.is_valid() {
                storage.call(&format!("holds {id} {time}"));
            }

            // Only the fencing token protects the save.
            let loaded = storage.call(&format!("load {id}"));
            tokio::time::sleep(WORK).await;
            if let Ok(counter) = loaded.parse::<u64>() {
                storage.call(&format!("save {id} {}", counter + 1));
            }
        }
    };
    tokio::select! {
        biased;
        () = work => {}
        () = shard.revoked() => {}
    }
    storage.call(&format!("drops {id}"));
}

async fn report_members(group: Group, mut storage: StorageClient) {
    let mut watch = group.watch();
    while let Some(state) = watch.next().await.unwrap() {
        if let Observed::Known(members) = state {
            let labels = Vec::from_iter(members.into_iter().map(|member| member.label));
            storage.call(&format!("lists {}", labels.join(" ")));
        }
    }
}

/// The entry point of the child processes.
#[tokio::test]
async fn process() {
    let Ok(settings) = std::env::var(SETTINGS) else {
        return;
    };
    let [name, endpoints, address] = Vec::from_iter(settings.split(' '))[..] else {
        panic!("{settings}");
    };
    let storage = || StorageClient::connect(name, address);
    let builder = Client::from_env().name(name);
    let builder = endpoints
        .split(',')
        .fold(builder, |it, endpoint| it.endpoint(endpoint));
    if name == "watcher" {
        return report_members(builder.await.unwrap().group("g"), storage()).await;
    }

    let client = builder.lease(LEASE).await.unwrap();
    let group = client.group("g");
    tokio::spawn(report_members(group.clone(), storage()));
    let serve_shards = async {
        let mut member = group.join(name, SHARDS);
        while let Some(shard) = member.next().await.unwrap() {
            tokio::spawn(serve(shard, storage()));
        }
    };
    let stop = async {
        tokio::io::stdin()
            .read_to_end(&mut Vec::new())
            .await
            .unwrap();
        let _report = client.shut_down_gracefully(TIMEOUT / 4).await;
    };
    tokio::join!(serve_shards, stop);
}
