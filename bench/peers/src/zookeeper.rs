//! A ZooKeeper lock that follows Curator's `InterProcessReadWriteLock` recipe.
//!
//! Each request is an ephemeral sequential child of the lock's node. A writer waits for its
//! immediate predecessor, and a reader waits for the first preceding writer. The waiter watches
//! that node and lists the children again when it changes. The lock's node is a container that is
//! created on first use.
//!
//! Unlike Curator, this recipe does not search for a node that a lost reply may have left behind.
//! The client crate does not set `TCP_NODELAY`, which may delay some concurrent requests.

use zookeeper_client::{Acls, Client, CreateMode, Error};

use crate::peer::{Mode, Peer, failed};

/// The parent of all lock nodes.
const ROOT: &str = "/locks";
const READ: &str = "__READ__";
const WRITE: &str = "__WRIT__";

/// A ZooKeeper client with its own session.
#[derive(Debug)]
pub(crate) struct ZooKeeper {
    client: Client,
    /// The session ID, which makes request names unique across sessions.
    session: String,
}

impl ZooKeeper {
    pub(crate) async fn connect(address: &str) -> Result<Self, String> {
        let client = Client::connect(address)
            .await
            .map_err(failed("zookeeper"))?;
        let session = client.session_id().to_string();
        make(&client, ROOT).await?;
        Ok(Self { client, session })
    }

    /// Creates the node for a request and returns its name.
    async fn ask(&self, lock: &str, kind: &str) -> Result<String, String> {
        let prefix = format!("_c_{}-lock-{kind}", self.session);
        let path = format!("{lock}/{prefix}");
        let options = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
        loop {
            match self.client.create(&path, b"", &options).await {
                Ok((_, number)) => return Ok(format!("{prefix}{number}")),
                Err(Error::NoNode) => make(&self.client, lock).await?,
                Err(error) => return Err(failed("zookeeper")(error)),
            }
        }
    }

    /// Waits until the node at `path` changes. Returns immediately if it does not exist.
    async fn wait_for(&self, path: &str) -> Result<(), String> {
        match self.client.get_and_watch_data(path).await {
            Ok((_, _, watcher)) => {
                watcher.changed().await;
                Ok(())
            }
            Err(Error::NoNode) => Ok(()),
            Err(error) => Err(failed("zookeeper")(error)),
        }
    }
}

impl Peer for ZooKeeper {
    type Lock = String;
    type Guard<'l> = String;

    fn lock(&self, name: &str) -> String {
        format!("{ROOT}/{name}")
    }

    async fn acquire(&self, lock: &String, mode: Mode) -> Result<String, String> {
        let kind = match mode {
            Mode::Read => READ,
            Mode::Write => WRITE,
        };
        let own = self.ask(lock, kind).await?;
        loop {
            let children = self.client.list_children(lock).await;
            let children = children.map_err(failed("zookeeper"))?;
            match blocking(children, &own, mode)? {
                None => return Ok(format!("{lock}/{own}")),
                Some(other) => self.wait_for(&format!("{lock}/{other}")).await?,
            }
        }
    }

    async fn release(&self, guard: Self::Guard<'_>) -> Result<(), String> {
        self.client
            .delete(&guard, None)
            .await
            .map_err(failed("zookeeper"))
    }
}

/// Creates a container node if it does not exist.
async fn make(client: &Client, path: &str) -> Result<(), String> {
    let options = CreateMode::Container.with_acls(Acls::anyone_all());
    match client.create(path, b"", &options).await {
        Ok(_) | Err(Error::NodeExists) => Ok(()),
        Err(error) => Err(failed("zookeeper")(error)),
    }
}

/// Returns the request that blocks `own`, if any.
fn blocking(mut requests: Vec<String>, own: &str, mode: Mode) -> Result<Option<String>, String> {
    // The sequence number is the last part of the name and has a fixed width, so comparing it as a
    // string gives numeric order.
    requests.sort_by(|one, other| number(one).cmp(number(other)));
    let place = requests.iter().position(|request| request == own);
    let place =
        place.ok_or("zookeeper: the request's node was deleted; the session may have expired")?;
    let mut earlier = requests.drain(..place);
    Ok(match mode {
        Mode::Read => earlier.find(|request| request.contains(WRITE)),
        Mode::Write => earlier.next_back(),
    })
}

fn number(request: &str) -> &str {
    request.rsplit("__").next().unwrap_or(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(kinds: &[(&str, u32)]) -> Vec<String> {
        let name = |(kind, number): &(&str, u32)| format!("_c_1-lock-{kind}{number:010}");
        kinds.iter().map(name).collect()
    }

    #[test]
    fn reader_waits_only_for_first_preceding_writer() {
        let all = requests(&[(READ, 9), (WRITE, 3), (READ, 1), (WRITE, 5), (WRITE, 11)]);
        let first_writer = Some(all[1].clone());
        assert_eq!(blocking(all.clone(), &all[0], Mode::Read), Ok(first_writer));
        assert_eq!(blocking(all.clone(), &all[2], Mode::Read), Ok(None));
    }

    #[test]
    fn writer_waits_for_its_immediate_predecessor() {
        let all = requests(&[(WRITE, 10), (READ, 9), (READ, 8)]);
        let reader = Some(all[1].clone());
        assert_eq!(blocking(all.clone(), &all[0], Mode::Write), Ok(reader));
    }

    #[test]
    fn missing_request_is_an_error() {
        assert!(blocking(Vec::new(), "_c_1-lock-__READ__0", Mode::Read).is_err());
    }
}
