//! The grammars of the header values that [`crate::message`] leaves uninterpreted.
//!
//! These modules only parse and format. What a value means for a call is decided in `node/core/call`.

pub mod diversion;
pub mod event;
pub mod in_uri;
pub mod refer;
pub mod replaces;
pub mod retry_after;
pub mod session_timer;
