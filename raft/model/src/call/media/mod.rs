//! The media of a call: the relay's state, what was negotiated, and the switch's own audio.

pub mod announcements;
pub mod audio;
pub mod negotiation;
pub(crate) mod own_audio;
pub mod relay;
