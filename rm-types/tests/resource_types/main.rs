//! Integration tests of the resource types, in one process.

mod byte_range;
mod conflict_tables;
mod crowds;
mod guards;
mod journal_example;
mod local_queues;
mod many_ranges;
mod notices;
mod numbers;
mod path_tries;
mod path_upgrades;
mod paths;
mod pool_example;
mod random_tables;
mod semaphore;
mod semaphore_loans;
mod semaphore_tries;
mod tables;
mod tries;
