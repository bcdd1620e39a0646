//! Tests of the compatibility promises in docs/SEMVER.md. See README.md in this folder.

mod features;
mod released;
mod traits;
