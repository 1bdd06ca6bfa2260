//! Durations as whole milliseconds.

use std::time::Duration;

use holdline_model::Millis;
use serde::{Deserialize, Deserializer, Serializer};

pub(crate) fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(whole(*value))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    u64::deserialize(from).map(Duration::from_millis)
}

/// Returns whole milliseconds, saturating at `u64::MAX`.
pub(crate) fn whole(value: Duration) -> u64 {
    Millis::from(value).0
}
