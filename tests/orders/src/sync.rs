//! The synchronization types of the service. Models can see those of the feature `model`.

#[cfg(feature = "model")]
pub(crate) use {
    crate::map::DashMap,
    rm_loom::app::steps::{atomic, parking_lot::Mutex},
};
#[cfg(not(feature = "model"))]
pub(crate) use {dashmap::DashMap, parking_lot::Mutex, std::sync::atomic};
