//! An empty crate whose manifest fixes the features of indirect dependencies.
//!
//! The `alone` step lints `rm-net` with about twenty feature sets. Each set would enable different
//! features of crates such as `syn` and `libc`, and cargo would compile those crates and all their
//! dependents again. Selecting this package as well makes the features the same in every run. The
//! test steps share their builds in the same way.
//!
//! List a feature only if the main workspace build enables it anyway, and if our crates do not use
//! it. Any other feature could hide a missing declaration, which is the mistake that the step looks
//! for. Put such a feature under `servers`. `packaging/check` builds the crates without this one.
