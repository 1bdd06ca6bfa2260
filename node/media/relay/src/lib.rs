//! The media relay, which each node runs as child processes (docs/concepts/internals/media.md).
//!
//! Only `process` has sockets and a clock. It drives `relay`, which holds a `session` per call. A
//! session has an `endpoint` per leg and stream. An endpoint authenticates and decrypts what its peer
//! sends, and numbers and encrypts what its peer is sent. Between those two steps a packet is plain
//! RTP, so that is where the DTMF player and the audio worker attach.
//!
//! The audio worker shares [`link`], [`pipe`] and [`sandbox`].

mod budget;
mod context;
mod destinations;
mod dtmf;
mod endpoint;
mod injection;
mod latch;
mod loops;
mod numbering;
mod payload;
mod process;
mod protection;
pub mod protocol;
mod quality;
mod relay;
mod rtcp;
mod rtp;
mod secure;
mod session;
mod silence;
mod table;
#[cfg(test)]
mod tests;
mod tunnel;

pub use process::{link, pipe, run, sandbox};
pub use secure::{decrypt_keys, encrypt_keys, fingerprint};
