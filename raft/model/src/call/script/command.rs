//! The change that moves a call's script on.

use crate::{Cause, HangupBy};
use serde::{Deserialize, Serialize};

/// What has ended the wait of a script, other than the outcome of dialing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptChange {
    /// The application has responded, or has failed.
    Fetched(Result<crate::program::Document, Cause>),
    /// A `Pause` is over, a `Gather` has timed out, or a `Record` or `Conference` has reached its limit.
    Resumed,
    /// A party cannot be routed, or a limit has rejected it.
    Skipped(Cause),
    /// The party opposite the anchor leaves the call. Unless it has sent a BYE, it needs one.
    Dropped {
        /// The end that has sent a BYE, or why the switch sends one.
        by: HangupBy,
        /// The cause for the party's CDR.
        cause: Cause,
    },
    /// The script consumes the relay's committed events.
    Heard {
        /// The number of the last one.
        through: u32,
        /// In order, without repeated digits.
        events: Vec<crate::audio::AudioEvent>,
    },
    /// A digit has arrived by INFO.
    Pressed {
        /// The leg that has sent it.
        leg: crate::LegId,
        /// The CSeq number of the INFO.
        cseq: u32,
        /// See [`crate::media::Digit::event`].
        event: u8,
    },
    /// The audio of the current verb cannot be set up, or makes no progress.
    AudioFailed(Cause),
}
