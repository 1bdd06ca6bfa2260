//! RTP payload formats.

use serde::{Deserialize, Serialize};

/// What a payload type means on one leg.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload {
    pub number: u8,
    pub codec: Codec,
    pub clock_hz: u32,
}

impl Payload {
    /// Returns whether both are the same format, whatever their numbers.
    #[must_use]
    pub fn is_same(self, other: Self) -> bool {
        self.codec == other.codec && self.clock_hz == other.clock_hz
    }

    /// Returns whether the audio worker can decode and encode the format.
    #[must_use]
    pub const fn is_decodable(self) -> bool {
        matches!(
            (self.codec, self.clock_hz),
            (Codec::Pcmu | Codec::Pcma | Codec::G722, 8_000) | (Codec::Opus, 48_000)
        )
    }

    /// Returns the preferred payload type for RTP events in a list.
    #[must_use]
    pub fn events_in(types: &[Self]) -> Option<Self> {
        types.iter().find(|payload| payload.codec == Codec::Events).copied()
    }
}

/// Identifies a payload format on all legs. Only those that the relay must understand have a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Codec {
    Pcmu,
    Pcma,
    G722,
    Opus,
    /// RFC 4733.
    Events,
    /// RFC 3389.
    ComfortNoise,
    /// Redundancy (RFC 2198), whose blocks have payload types of their own.
    Red,
    /// Retransmissions (RFC 4588), with a hash of the format that they repeat.
    Rtx(u32),
    /// A hash of the encoding name, and of the parameters that both sides must share.
    Other(u32),
}
