//! Direct calls: a gRPC call that has a connection to itself, without HTTP/2.
//!
//! HTTP/2 lets many calls share a connection. For that each message passes through two more tasks on its way out and one
//! on its way in. A direct call is written by the task that has the message and read by the one that waits for it. It
//! costs a handshake, so it is for streams that are busy and last long.
//!
//! Services do not know the difference: they get the same request, with the same metadata, through the same checks.
//! Nothing here pings; a caller sets its own time limits.
//!
//! Invariant: a call whose connection ends before its last frame has failed.

mod client;
mod frame;
mod server;
#[cfg(test)]
mod tests;

pub use client::DirectChannel;
pub use server::{Http2Connection, serve_direct};
