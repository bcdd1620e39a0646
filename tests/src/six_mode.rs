//! Six-mode locks whose total credit is small enough for exhaustive exploration.

use rm_dlm::{DlmType, Shares};

/// The total credit of one lock.
pub const CAPITAL: Shares = Shares { a: 4, b: 3 };

/// The resource type.
pub const SIX_MODES: DlmType = DlmType::with_shares(CAPITAL);
