//! Distinguishes the sessions that belong to the command's work from those of detached daemons.
//!
//! `su`, `sudo` and `script` run a job in a new session and wait for it. A daemon also starts a new
//! session, but its parent exits or continues with other work. A session is *attached* if it is the
//! session of `rmctl`, or if its leader is awaited by a descendant in an attached session.
//!
//! A signal can kill the waiting parent, after which its job looks like a daemon. The sessions that
//! are attached when a signal is sent must therefore be [retained](AttachedSessions::retain).

use std::collections::BTreeMap;

use super::process_table::ProcessEntry;

/// The sessions whose processes stop together with the command.
#[derive(Debug)]
pub(super) struct AttachedSessions {
    /// The session of `rmctl`.
    own: i32,
    others: BTreeMap<i32, Attachment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attachment {
    /// The session is attached for as long as its leader has this parent.
    Awaited { parent: i32 },
    /// The session is attached permanently.
    Retained,
}

impl AttachedSessions {
    pub(super) const fn new(own: i32) -> Self {
        let others = BTreeMap::new();
        Self { own, others }
    }

    pub(super) fn contains(&self, session: i32) -> bool {
        session == self.own || self.others.contains_key(&session)
    }

    pub(super) fn is_retained(&self, session: i32) -> bool {
        self.others.get(&session) == Some(&Attachment::Retained)
    }

    /// Makes the current attachments permanent.
    pub(super) fn retain(&mut self) {
        for attachment in self.others.values_mut() {
            *attachment = Attachment::Retained;
        }
    }

    /// Attaches `session` permanently. Returns `true` if that is a change.
    pub(super) fn insert_retained(&mut self, session: i32) -> bool {
        self.others.insert(session, Attachment::Retained) != Some(Attachment::Retained)
    }

    /// Recomputes the attachments from the command's `descendants`, which are sorted by age.
    pub(super) fn update(&mut self, descendants: &[ProcessEntry]) {
        let previous = self.others.clone();
        self.others
            .retain(|_, attachment| *attachment == Attachment::Retained);

        for leader in descendants {
            if leader.id != leader.session || self.contains(leader.session) {
                continue;
            }
            let parent = descendants.iter().find(|other| other.id == leader.parent);
            let Some(parent) = parent.filter(|parent| self.contains(parent.session)) else {
                continue;
            };

            let attachment = Attachment::Awaited { parent: parent.id };
            let is_unchanged = previous.get(&leader.session) == Some(&attachment);
            if is_unchanged || is_awaited(leader, parent, descendants) {
                self.others.insert(leader.session, attachment);
            }
        }
    }
}

/// Returns `true` if `parent` is taken to wait for the session leader `leader`.
///
/// A program can wait in many ways, so a live parent suffices unless there is contrary evidence.
fn is_awaited(leader: &ProcessEntry, parent: &ProcessEntry, descendants: &[ProcessEntry]) -> bool {
    // A nested `rmctl` adopts the daemons of its command.
    let is_nested_rmctl = descendants
        .iter()
        .any(|child| child.parent == parent.id && child.is_watchdog());
    if is_nested_rmctl {
        return false;
    }

    // A script detaches a job with `setsid JOB &`, unless it then runs `wait`.
    let may_wait =
        !leader.resembles_background_job(parent) || parent.waits_only_for_other_sessions();

    // The contrary evidence disappears when the parent exits, so this check must be the last.
    may_wait && !parent.has_begun_to_exit()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_parent_that_exits_during_a_scan_attaches_no_session() {
        let mut waiter = Command::new("env")
            .args(["--default-signal=INT", "setsid", "-fw"])
            .args(["sh", "-c", "echo $$; read line"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let _job_input = waiter.stdin.take();
        let mut output = BufReader::new(waiter.stdout.take().unwrap()).lines();
        let job = output.next().unwrap().unwrap().parse().unwrap();

        let scan = [waiter.id().cast_signed(), job].map(|id| ProcessEntry::read(id).unwrap());
        let is_attached = || {
            let mut sessions = AttachedSessions::new(scan[0].session);
            sessions.update(&scan);
            sessions.contains(job)
        };
        assert!(is_attached());

        waiter.kill().unwrap();
        waiter.wait().unwrap();
        assert!(!is_attached());
    }
}
