//! The replacement for the alarm on platforms that cannot detect a blocked thread.

pub(super) enum Alarm {}

impl Alarm {
    pub(super) const fn start() -> Option<Self> {
        None
    }
}
