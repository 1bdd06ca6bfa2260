//! SIP messages and header grammars, transactions, stream framing, server location and digest
//! authentication.
//!
//! The crate is sans-IO: it has no sockets, clock or randomness. The caller sends the bytes and
//! supplies the time. Call control is in `node/core/call`.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

pub mod digest;
pub mod framing;
pub mod header;
pub mod locate;
pub mod message;
pub mod transaction;
