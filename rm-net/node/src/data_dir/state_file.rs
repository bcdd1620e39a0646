//! A client's state file, whose lock proves that the file's earlier clients have ended.
//!
//! A client holds the file lock until all its guards are invalid. The file lists the tickets of the
//! most recent clients, because a client may crash before it has reported its predecessor to every
//! creditor. A client whose work may outlive its process is not listed.
//!
//! The file consists of one fixed line and one line of JSON. It is rewritten in place, because the
//! proof depends on its inode. It needs no sync, because the proof does not survive a reboot.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use rm_core::id::NodeId;
use rm_protocol::session::packet::{PREDECESSORS_MAX, Predecessor};
use rm_protocol::session::{TICKET_BYTES, Ticket};
use serde::{Deserialize, Serialize};

use super::directory::LockIdentity;
use crate::sys::durable::ExclusiveFlock;
use crate::sys::os;

const LOG_TARGET: &str = "rm_net::state_file";

/// The first line of the file.
const HEADER: &[u8] = b"rm client state, format 1\n";
/// Maximum number of bytes that are read from the file.
const BYTES_MAX: u64 = 16 << 10;

#[derive(Serialize, Deserialize)]
struct RecordedClients {
    lock: LockIdentity,
    /// The node ID and ticket of each client, newest first.
    clients: Vec<(u64, [u8; TICKET_BYTES])>,
    #[serde(default)]
    listed: ListedClients,
}

/// The clients that the writer of a file has listed.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ListedClients {
    /// Every client, even one that set `reclaim_on_exit(false)`. Such a list proves nothing.
    #[default]
    All,
    /// Only the clients whose locks may be reclaimed when they exit.
    Reclaimable,
}

/// A state file that this process has locked.
#[derive(Debug)]
pub(crate) struct ClientStateFile {
    lock: ExclusiveFlock,
    /// The earlier clients that are proved to have ended.
    pub(crate) predecessors: Vec<Predecessor>,
}

impl ClientStateFile {
    /// Locks the file and records `own` in it, if given. Returns `None` if another client has the
    /// lock.
    pub(crate) fn try_take(path: &Path, own: Option<Predecessor>) -> io::Result<Option<Self>> {
        os::file::require_inodes()?;
        let mut options = os::file::private_options();
        options.read(true).write(true).create(true).truncate(false);
        let Some(lock) = ExclusiveFlock::try_lock(options.open(path)?)? else {
            return Ok(None);
        };

        // Read only after locking, because the lock proves that the listed clients have ended.
        let (file, identity) = (lock.file(), LockIdentity::of(&lock.metadata()?));
        let recorded = read(file)?.filter(|recorded| identity.is_same_lock(&recorded.lock));
        let recorded = recorded.filter(|recorded| recorded.listed == ListedClients::Reclaimable);
        let mut clients = recorded.map_or_else(Vec::new, |recorded| recorded.clients);
        clients.truncate(PREDECESSORS_MAX);
        if !os::file::is_local(file) {
            tracing::warn!(target: LOG_TARGET, path = %path.display(), "the state file has no effect, because it is not on a known local file system: move it, for example to /run");
            clients.clear();
        }

        // Collect the predecessors before adding this client, which must not report its own exit.
        let predecessor = |&(node, ticket): &_| Predecessor {
            node: NodeId(node),
            ticket: Ticket(ticket),
        };
        let predecessors = clients.iter().map(predecessor).collect();
        if let Some(own) = own {
            clients.insert(0, (own.node.0, own.ticket.0));
        }

        let recorded = RecordedClients {
            lock: identity,
            clients,
            listed: ListedClients::Reclaimable,
        };
        let bytes = [HEADER, &serde_json::to_vec(&recorded)?, b"\n"].concat();
        os::file::overwrite_private(file, &bytes)?;
        Ok(Some(Self { lock, predecessors }))
    }

    /// Removes all tickets, so that the next client proves nothing about this one.
    pub(crate) fn clear(&self) {
        if let Err(error) = self.lock.file().set_len(0) {
            tracing::error!(target: LOG_TARGET, %error, "cannot empty the state file: remove it before the next start");
        }
    }
}

/// Reads the record, or returns `None` if it is missing or incomplete. Fails for any other kind of
/// file, so that a wrong path destroys nothing.
fn read(file: &File) -> io::Result<Option<RecordedClients>> {
    let foreign = || io::Error::other("the path exists but is not a state file");
    if !file.metadata()?.is_file() {
        return Err(foreign());
    }
    let mut bytes = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut bytes)?;
    // After a power failure, a short file that was never synced may consist of zeros.
    let is_unwritten = (bytes.len() as u64) < BYTES_MAX && bytes.iter().all(|&byte| byte == 0);
    match bytes.strip_prefix(HEADER) {
        Some(json) => Ok(serde_json::from_slice(json).ok()),
        None if is_unwritten || HEADER.starts_with(&bytes) => Ok(None),
        None => Err(foreign()),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;

    use super::*;

    const fn client(number: u8) -> Predecessor {
        Predecessor {
            node: NodeId(1),
            ticket: Ticket([number; TICKET_BYTES]),
        }
    }

    fn take(path: &Path, number: u8) -> ClientStateFile {
        let taken = ClientStateFile::try_take(path, Some(client(number)));
        taken.expect("usable").expect("unlocked")
    }

    #[test]
    fn a_crash_loop_keeps_the_newest_predecessors() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        (0..20).for_each(|number| drop(take(file.path(), number)));
        let newest: Vec<_> = (4..20).rev().map(client).collect();
        assert_eq!(take(file.path(), 20).predecessors, newest);
    }

    #[test]
    fn an_unlisted_client_reports_and_keeps_its_predecessors() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        drop(take(file.path(), 1));
        let unlisted = ClientStateFile::try_take(file.path(), None).expect("usable");
        assert_eq!(unlisted.expect("unlocked").predecessors, [client(1)]);
        assert_eq!(take(file.path(), 2).predecessors, [client(1)]);
    }

    #[test]
    fn a_list_of_all_clients_opens_but_proves_nothing() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        drop(take(file.path(), 1));
        let text = fs::read_to_string(file.path()).expect("read");
        let released = text.replace(r#","listed":"reclaimable""#, "");
        fs::write(file.path(), released).expect("written");
        assert_eq!(take(file.path(), 2).predecessors, []);
    }

    #[test]
    fn a_copy_proves_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let (original, copy) = (dir.path().join("a"), dir.path().join("b"));
        let _running = take(&original, 1);
        fs::copy(&original, &copy).expect("copied");
        assert_eq!(take(&copy, 2).predecessors, []);
    }

    #[test]
    fn a_record_from_another_boot_proves_nothing() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        drop(take(file.path(), 1));
        let text = fs::read_to_string(file.path()).expect("read");
        let changed = text.replace(r#""boot_id":""#, r#""boot_id":"x"#);
        fs::write(file.path(), changed).expect("written");
        assert_eq!(take(file.path(), 2).predecessors, []);
    }

    #[test]
    fn another_file_is_left_unchanged() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), "settings").expect("written");
        assert!(ClientStateFile::try_take(file.path(), None).is_err());
        assert_eq!(fs::read(file.path()).expect("read"), b"settings");
    }
}
