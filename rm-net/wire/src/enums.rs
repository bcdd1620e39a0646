//! Conversions of the enums whose variants have the same names in the schema.

use rm_core::inspect::{EntryKind, NodeRole, NodeState};
use rm_core::message::{BlockerKind, Unclaimed};
use rm_protocol::session::packet::RefuseCode;

use super::{WireError, generated as pb};

/// An enum that is sent as the number of a protobuf enum.
pub(super) trait WireEnum: Sized {
    /// Returns the number of this variant.
    fn to_wire(self) -> i32;

    /// Returns the variant with the number `value`. Fails if it is unspecified or unknown.
    fn from_wire(field: &'static str, value: i32) -> Result<Self, WireError>;
}

/// Derives both directions from one list of variants. The matches are exhaustive, so a variant that
/// is missing on either side is a compile error.
macro_rules! wire_enum {
    ($own:ident as $generated:ident: $($variant:ident),+) => {
        impl WireEnum for $own {
            fn to_wire(self) -> i32 {
                match self {
                    $(Self::$variant => pb::$generated::$variant.into(),)+
                }
            }

            fn from_wire(field: &'static str, value: i32) -> Result<Self, WireError> {
                match pb::$generated::try_from(value) {
                    $(Ok(pb::$generated::$variant) => Ok(Self::$variant),)+
                    Ok(pb::$generated::Unspecified) | Err(_) => {
                        Err(WireError::UnknownValue { field, value })
                    }
                }
            }
        }
    };
}

wire_enum!(BlockerKind as BlockerKind: Holder, Older, Silent, Rule);
wire_enum!(EntryKind as EntryKind: Caches, Holds, Silent, Waits);
wire_enum!(NodeRole as NodeRole: Standalone, Member, Relay);
wire_enum!(NodeState as Standing: Active, Gathering, Suspended, Leaving, Outside);
wire_enum!(RefuseCode as RefuseCode: Version, Protocol, Limit, Stamp, Denied, Stopping);
wire_enum!(Unclaimed as UnclaimedReason: Again, Refused);
