//! The test kit that the engine's tests, the fuzzer, the crash-point sweep, the simulation, the
//! cluster tests and jepsen share. It is sans-IO: time and randomness are arguments.
//!
//! | module | contents |
//! |---|---|
//! | [`peer`] | SIP user agents that follow scripts |
//! | [`check`] | checkers for the messages that a switch sends |
//! | [`consensus`] | the replicated state in memory |
//! | [`driver`] | one engine on that state, stepped one message at a time |
//! | [`money`] | a sell deck, and the accounts of tenants |
//!
//! Only `check::commit_first` looks inside call commands and records.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

pub mod check;
pub mod consensus;
pub mod driver;
pub mod money;
pub mod peer;
