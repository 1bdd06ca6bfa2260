//! The enums that several resources share.

use holdline_derive::View;
use holdline_model::program::Origin;
use holdline_model::{HangupBy, Relocation, Transport};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A SIP transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Transport)]
pub enum SipTransport {
    Udp,
    Tcp,
    Tls,
    Ws,
    Wss,
}

/// `outbound-api` if the API placed the call, otherwise `inbound`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum CallDirection {
    Inbound,
    #[serde(rename = "outbound-api")]
    OutboundApi,
}

impl From<Origin> for CallDirection {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Inbound => Self::Inbound,
            Origin::Api => Self::OutboundApi,
        }
    }
}

/// The party that ended a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = HangupBy)]
pub enum HangupSide {
    Caller,
    Callee,
    Admin,
    Timer,
    Switch,
}

/// Whether a call had to leave a lost SIP address, and with what outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Relocation)]
pub enum RelocationState {
    None,
    Moved,
    Announced,
    Pending,
    Rejected,
    Unreachable,
}

impl RelocationState {
    /// Returns the state as a suffix for display, such as ` (moved)`. It is empty for `none`.
    #[must_use]
    pub fn note(self) -> String {
        match self {
            Self::None => String::new(),
            Self::Moved => " (moved)".to_owned(),
            Self::Announced => " (move accepted, still reached from the old address)".to_owned(),
            Self::Pending => " (move pending)".to_owned(),
            Self::Rejected | Self::Unreachable => format!(" (not moved: {self})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_move_that_failed_is_noted_as_not_moved() {
        let states = Relocation::ALL.map(RelocationState::from);
        let not_moved: Vec<_> =
            states.into_iter().filter(|state| state.note().contains("not moved")).collect();
        assert_eq!(not_moved, [RelocationState::Rejected, RelocationState::Unreachable]);
    }
}
