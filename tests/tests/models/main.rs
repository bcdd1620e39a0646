//! Tests of `rm_loom::app`, which model-checks application code, and the code of its tutorial.

mod model_basics;
mod model_client;
mod model_faults;
mod model_limits;
mod model_local;
mod model_mutexes;
mod model_outages;
mod model_parking_lot;
mod model_paths;
mod model_published;
mod model_races;
mod model_search;
mod model_slow;
mod model_spawn;
mod model_statics;
mod model_store;
mod model_tokio;
mod model_traces;
mod model_tutorial;
mod model_verdicts;
pub(crate) mod tickers;
