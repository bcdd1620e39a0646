//! The standard suite on the resource types of `rm-types`.

mod byte_range;
mod id_range;
mod semaphore;
