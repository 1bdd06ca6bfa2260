//! The processes that decode, encode and pace a node's audio (docs/concepts/internals/audio.md).
//!
//! Only `process` has descriptors and a clock. The audio worker drives `worker`, which holds the legs
//! of its calls. A leg has a `receiver` for what its peer sends, a `queue` of audio to play, and a
//! `sender` for what its peer is sent. In a conference it also has a `participant`, which exchanges
//! frames with a `mixer` in some node's worker. The decoder runs `file` once, and exits.

mod capture;
mod codec;
mod dtmf;
mod file;
mod fork;
mod jitter;
mod mixer;
mod participant;
mod pcm;
mod process;
pub mod protocol;
mod queue;
mod receiver;
mod sender;
#[cfg(test)]
mod tests;
mod tone;
mod worker;

pub use file::{MAX_CLIP, MAX_FILE_BYTES};
pub use process::{run_decoder, run_worker};
pub use tone::tone;
