//! Locks of six modes with a small capital: few enough shares that all of their states can be explored.

use rm_dlm::{DlmType, Shares};

/// All credit there is.
pub const CAPITAL: Shares = Shares { a: 4, b: 3 };

/// The resource type.
pub const SIX_MODES: DlmType = DlmType::with_shares(CAPITAL);
