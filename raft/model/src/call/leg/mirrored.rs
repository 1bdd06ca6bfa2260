//! The encoding of the legs of a call.
//!
//! What one peer has sent is usually what the other was sent, so the two legs have the same session
//! descriptions with their roles exchanged. Each leg is preceded by a flag, which is set if its
//! descriptions are omitted because they mirror those of the previous leg.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serializer};

use crate::{LegRecord, Sdp};

pub(in crate::call) fn serialize<S: Serializer>(
    legs: &[LegRecord],
    to: S,
) -> Result<S::Ok, S::Error> {
    let mut previous: Option<&Sdp> = None;
    to.collect_seq(legs.iter().map(|leg| {
        let LegRecord { id, state, early, dialog, ack, sdp, session, relocation, contact, former } =
            leg;
        let is_mirrored = previous
            .replace(sdp)
            .is_some_and(|other| other.local == sdp.remote && other.remote == sdp.local);
        let sdp = if is_mirrored {
            Cow::Owned(Sdp { owns_origin: sdp.owns_origin, ..Sdp::default() })
        } else {
            Cow::Borrowed(sdp)
        };
        // A struct is encoded like the tuple of its fields, and this one needs no copy of the leg.
        (is_mirrored, (id, state, early, dialog, ack, sdp, session, relocation, contact, former))
    }))
}

pub(in crate::call) fn deserialize<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<LegRecord>, D::Error> {
    let stored = Vec::<(bool, LegRecord)>::deserialize(from)?;
    let mut legs: Vec<LegRecord> = Vec::with_capacity(stored.len());
    for (is_mirrored, mut leg) in stored {
        if let Some(previous) = legs.last().filter(|_| is_mirrored) {
            leg.sdp.local = previous.sdp.remote.clone();
            leg.sdp.remote = previous.sdp.local.clone();
        }
        legs.push(leg);
    }
    Ok(legs)
}
