//! An empty crate whose manifest fixes the features of indirect dependencies.
//!
//! The step `alone` lints `rm-net` with about twenty feature sets. Each set would enable different
//! features of crates such as `syn` and `libc`, and cargo would compile those crates and all their
//! dependents again. Selecting this package as well makes the features the same in every run.
//!
//! List only features that the main workspace build enables anyway, and only those that add nothing
//! which `rm-node` or `rm-cli` can name. Any other feature could hide a missing declaration, which
//! is the mistake that the step looks for. `packaging/check` builds the crates without this one.
