//! Facts about this process and its machine. Those that only servers need are reported as unknown.

pub(crate) fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

pub(crate) const fn boot_id() -> Option<String> {
    None
}

pub(crate) const fn clock_offsets() -> Option<String> {
    None
}

pub(crate) const fn network_namespace() -> Option<String> {
    None
}

pub(crate) const fn files_max() -> u64 {
    u64::MAX
}

pub(crate) const fn open_files() -> u64 {
    0
}

pub(crate) const fn threads() -> usize {
    0
}
