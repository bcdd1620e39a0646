//! Hidden aliases for renamed methods.

use rm_core::credit::CompatibilityClass;
use rm_core::runtime::ResourceRef;
use rm_core::value::WriteError;

use crate::credit::DlmType;
use crate::guard::Guard;
use crate::mode::Mode;

impl<R: ResourceRef<DlmType>> Guard<R> {
    #[doc(hidden)]
    pub fn doubt_value(&self) -> Result<(), WriteError> {
        self.mark_value_stale()
    }
}

impl Mode {
    #[doc(hidden)]
    #[must_use]
    pub const fn colour(self) -> Option<CompatibilityClass> {
        self.compatibility_class()
    }
}
