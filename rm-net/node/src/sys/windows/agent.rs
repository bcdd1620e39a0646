//! The host's agent, which does not run on Windows.

pub(crate) const fn find_agent() -> Option<String> {
    None
}
