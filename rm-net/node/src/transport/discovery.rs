//! The endpoints of a client whose program names none.

use std::env;

use crate::sys::os::agent::find_agent;

/// Returns the addresses in `RM_ENDPOINTS`, or else the address of a trusted agent if there is one.
#[must_use]
pub fn discover_endpoints() -> Vec<String> {
    let listed = env::var_os("RM_ENDPOINTS").unwrap_or_default();
    let listed = crate::address::mask_password(&listed.to_string_lossy());
    let listed = listed
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty());
    let mut found: Vec<_> = listed.map(str::to_owned).collect();
    if found.is_empty() {
        found.extend(find_agent());
    }
    found
}
