//! An empty build script. Without one, cargo ignores the build dependencies.

fn main() {}
