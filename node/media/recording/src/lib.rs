//! The audio of recordings: where it is stored, and how it is read (docs/concepts/internals/recording.md).
//!
//! | module | purpose |
//! |---|---|
//! | `recordings` | [`Recordings`], through which a node writes, reads and deletes at any place |
//! | `recordings::copies` | the second copy of what nodes store themselves |
//! | `segment` | the names and the encryption of segments |
//! | `directory` | a node's own store |
//! | `wav` | the layout of a recording's file |
//! | `tape` | aligns the tracks of a call with the clock, and cuts them into segments |
//! | `utterance` | finds the start and the end of speech |
//! | `transcription` | the client of the speech-to-text service |
//!
//! Invariant: audio leaves a node's memory only in encrypted form, except to its reader and to that service.

mod directory;
mod recordings;
mod segment;
mod tape;
mod transcription;
mod utterance;
mod wav;

pub use directory::{Directory, DiskDirectory};
pub use recordings::copies::{LiveNode, RunCopies};
pub use recordings::{ReadError, Recordings, RecordingsParts};
pub use segment::SegmentName;
pub use tape::{SILENCE, Segment, Tape};
pub use utterance::{Utterance, UtteranceEvent};
pub use wav::wav_length;
