//! The client from the README.

include!(concat!(env!("OUT_DIR"), "/client.rs"));
