//! Distinguishes the sessions that belong to the command's work from those of detached daemons.
//!
//! `su`, `sudo` and `script` run a job in a new session and wait for it. A daemon also starts a new
//! session, but its parent exits or continues with other work. A session is *attached* if it is the
//! session of `rmctl`, or if its leader is awaited by a descendant in an attached session.
//!
//! A signal can kill the waiting parent, after which its job looks like a daemon. The sessions that
//! are attached when a signal is sent must therefore be [retained](AttachedSessions::retain).

use std::collections::{BTreeMap, BTreeSet};

use super::process_table::ProcessEntry;

/// The sessions whose processes stop together with the command.
#[derive(Debug)]
pub(super) struct AttachedSessions {
    /// The session of `rmctl`.
    own: i32,
    others: BTreeMap<i32, Attachment>,
    /// The ID and the start time of each nested `rmctl`, which adopts the daemons of its command.
    nested_calls: BTreeSet<(i32, u64)>,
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
        Self {
            own,
            others: BTreeMap::new(),
            nested_calls: BTreeSet::new(),
        }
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
        self.update_nested_calls(descendants);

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

            if self.nested_calls.contains(&(parent.id, parent.started)) {
                continue;
            }

            let attachment = Attachment::Awaited { parent: parent.id };
            let is_unchanged = previous.get(&leader.session) == Some(&attachment);
            if is_unchanged || is_awaited(leader, parent) {
                self.others.insert(leader.session, attachment);
            }
        }
    }

    /// Recognizes each nested `rmctl` by its watchdog. The result is remembered, because the
    /// watchdog can exit or be orphaned while `rmctl` still appears as the parent of a daemon.
    fn update_nested_calls(&mut self, descendants: &[ProcessEntry]) {
        let watchdogs = descendants.iter().filter(|process| process.is_watchdog());
        let watched: BTreeSet<_> = watchdogs.map(|watchdog| watchdog.parent).collect();

        self.nested_calls = descendants
            .iter()
            .map(|process| (process.id, process.started))
            .filter(|call| watched.contains(&call.0) || self.nested_calls.contains(call))
            .collect();
    }
}

/// Returns `true` if `parent` is taken to wait for the session leader `leader`.
///
/// A program can wait in many ways, so a live parent suffices unless there is contrary evidence.
fn is_awaited(leader: &ProcessEntry, parent: &ProcessEntry) -> bool {
    // A script detaches a job with `setsid JOB &`, unless it then runs `wait`.
    !leader.resembles_background_job(parent) || parent.waits_only_for_other_sessions()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::Read as _;
    use std::os::unix::process::CommandExt as _;
    use std::process::{Command, Stdio};

    use super::super::process_table::WATCHDOG;
    use super::*;

    #[test]
    fn a_nested_rmctl_awaits_no_daemon_after_its_watchdog_has_exited() {
        // This process stands for the nested `rmctl`, and a shell script for its watchdog.
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(WATCHDOG), "echo; read line").unwrap();
        let mut script = Command::new("bash")
            .arg0("rmctl")
            .arg(WATCHDOG)
            .current_dir(&dir)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        script.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

        let rmctl = ProcessEntry::own().unwrap();
        let watchdog = ProcessEntry::read(script.id().cast_signed()).unwrap();
        let daemon = ProcessEntry {
            id: i32::MAX,
            session: i32::MAX,
            ..watchdog
        };
        let mut sessions = AttachedSessions::new(rmctl.session);
        sessions.update(&[rmctl, watchdog, daemon]);

        // Waiting closes the script's input.
        script.wait().unwrap();
        sessions.update(&[rmctl, daemon]);
        assert!(!sessions.contains(daemon.session));
    }
}
