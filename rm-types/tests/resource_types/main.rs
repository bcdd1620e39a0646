//! Integration tests of the resource types, in one process.

mod byte_range;
mod journal_example;
mod numbers;
mod pool_example;
mod semaphore;
