//! Conflict tables as data, and the layout of credit that implements a table.
//!
//! [`modes`](crate::modes) builds resource types from a layout, and re-exports these items.

mod description;
mod error;
mod layout;
pub(crate) mod table;

pub use self::description::{ModeDescription, ModeTable, TYPES_MAX, TypeDescription};
pub use self::error::TableError;
pub use self::layout::{COMPONENTS_MAX, Layout};
pub use self::table::{MODES_MAX, ModeRow};
