//! The messages between a node and an audio worker, framed as in [`holdline_relay::protocol`].
//!
//! The worker keeps one queue of audio for each leg, which the node fills. It knows nothing of files,
//! URLs or scripts.

use bytes::Bytes;
use holdline_types::audio::{AudioLeg, Forked, Pressed, Tracks};
pub use holdline_types::conference::Voice;
use holdline_types::conference::{ConferenceId, Mixed};
use holdline_types::{CallId, LegId};
use serde::{Deserialize, Serialize};

/// The sample rate of decoded files and generated tones, in hertz.
pub const CLIP_RATE_HZ: u32 = 16_000;

/// The most audio that a leg's queue holds, in milliseconds. The node must not exceed it: the excess is dropped.
pub const MAX_QUEUED_MS: u32 = 4_000;

/// The size of a frame of a conference: 20 ms of [`Samples::Linear`]. A silent frame of the mix is empty.
pub const MIX_FRAME_BYTES: usize = 640;

/// The number of speakers that a mixer selects. As many again may be fading out.
pub const MAX_MIXED: usize = 3;

/// A message from the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToAudio {
    /// Starts or updates a call. A leg that stays keeps its queue, its clock and its codec's state.
    Put {
        call: CallId,
        legs: Vec<AudioLeg>,
        captures: Vec<(LegId, Tracks)>,
    },
    Remove(CallId),
    /// Appends audio to a leg's queue. An empty queue starts to play at once.
    Enqueue {
        call: CallId,
        leg: LegId,
        samples: Samples,
    },
    /// Returns as [`FromAudio::Played`] when all audio that was queued before it has been sent.
    Mark {
        call: CallId,
        leg: LegId,
        mark: u64,
    },
    /// Empties a leg's queue. Its marks do not return.
    Clear {
        call: CallId,
        leg: LegId,
    },
    /// Sets which of a call's captured tracks are also sent to SIPREC recorders.
    Fork {
        call: CallId,
        forks: Vec<Forked>,
    },
    /// Makes one leg of a call, or none, a participant of a conference.
    Join {
        call: CallId,
        mixed: Option<Mixed>,
    },
    /// Sends a frame at once to those of the calls that are in the conference, and have no queued audio.
    Mix {
        conference: ConferenceId,
        calls: Vec<CallId>,
        frame: Bytes,
    },
    /// Starts or updates a mixer. A speaker that stays keeps its jitter buffer.
    PutMixer(ConferenceId, MixerSettings),
    RemoveMixer(ConferenceId),
    /// A frame for a mixer. It is ignored unless its call is among the speakers.
    Voice(Voice),
}

/// What a mixer needs of its conference's plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MixerSettings {
    pub speakers: Vec<CallId>,
    /// A change of this number plays a beep.
    pub beeps: u32,
    pub is_recorded: bool,
}

/// Mono audio of any length.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Samples {
    /// 16-bit little-endian PCM at [`CLIP_RATE_HZ`]. The last of an odd number of samples is dropped.
    Linear(Bytes),
    /// G.711 µ-law at 8 kHz.
    Mulaw(Bytes),
}

/// A message from the worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromAudio {
    Played {
        call: CallId,
        leg: LegId,
        mark: u64,
    },
    /// The audio of a captured track as µ-law at 8 kHz, in pieces of 20 ms and without delay. A track
    /// without packets continues as silence.
    Captured {
        call: CallId,
        leg: LegId,
        is_inbound: bool,
        mulaw: Bytes,
    },
    /// A DTMF tone in the audio of a leg with [`AudioLeg::detects_tones`].
    Pressed {
        call: CallId,
        digit: Pressed,
    },
    /// A frame of a participant that is neither muted nor silent.
    Voice(Voice),
    /// A mixer's output, every 20 ms.
    Mix {
        conference: ConferenceId,
        /// The frame for all calls but those in `own`.
        common: Bytes,
        /// Each speaker that is in that frame, with the frame that lacks its audio.
        own: Vec<(CallId, Bytes)>,
        /// The common frame as µ-law at 8 kHz, if the conference is recorded.
        recorded: Option<Bytes>,
    },
    /// Sent once a second, so it is also the heartbeat.
    Status(AudioStatus),
}

/// The worker's statistics for the time since its previous status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AudioStatus {
    /// The number of packets that it has produced.
    pub packets: u64,
    /// The number of those that were more than [`holdline_relay::protocol::LATE_AFTER`] behind their time.
    pub late: u64,
    /// The CPU time that it has used, in thousandths of one core.
    pub load_permille: u32,
}
