//! The media relay, which each node runs as child processes (docs/concepts/internals/media.md).
//!
//! Only `process` has sockets and a clock. It drives `relay`, which holds a `session` per call. A
//! session has an `endpoint` per leg and stream. An endpoint authenticates and decrypts what its peer
//! sends, and numbers and encrypts what its peer is sent. Between those two steps a packet is plain
//! RTP, so a further source or sink of audio attaches to the session, as the DTMF player does.

mod budget;
mod context;
mod destinations;
mod dtmf;
mod endpoint;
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
mod table;
#[cfg(test)]
mod tests;
mod tunnel;

pub use process::run;
pub use secure::{decrypt_keys, encrypt_keys, fingerprint};
