//! The test kit that the engine's tests, the fuzzer and the crash-point sweep share. It is
//! sans-IO: time and randomness are arguments. The SIP peers are in `cluster-tests/peer`.
//!
//! | module | contents |
//! |---|---|
//! | [`consensus`] | the replicated state in memory |
//! | [`driver`] | one engine on that state, stepped one message at a time |
//! | [`money`] | a sell deck, and the accounts of tenants |

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

pub mod consensus;
pub mod driver;
pub mod money;
