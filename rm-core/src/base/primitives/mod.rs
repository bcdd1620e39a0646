//! Small types that several layers share. A public module re-exports each of them.

mod fast_path;
mod lost_reason;
mod malformed;
mod release;

pub use self::fast_path::FastPath;
pub use self::lost_reason::LostReason;
pub use self::malformed::Malformed;
pub use self::release::Release;
