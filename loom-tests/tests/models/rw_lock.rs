//! Runs the standard suite on the read-write lock, with and without the fast path.

use rm_loom::rw::{FastPathRw, Rw};

rm_loom::models! { mod rw for resource Rw }

rm_loom::models! { mod gated for resource FastPathRw }
