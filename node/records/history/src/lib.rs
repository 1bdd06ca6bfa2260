//! The tasks that keep what has happened: call statistics and traces.
//!
//! | module | purpose | tasks |
//! |---|---|---|
//! | [`stats`] | aggregates CDRs into call statistics, and commits counts of rejected calls | two |
//! | [`traces`] | records call traces and sends them to collectors | several |

pub mod stats;
pub mod traces;
