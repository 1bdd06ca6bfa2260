//! A call: its record, the commands that change it, and their effects on the record.
//!
//! `record.rs`, `command.rs` and `change.rs` hold what concerns the whole call. Each part of a call has
//! a directory with its state, the contents of its commands, and their effects in `change.rs`.

mod change;
pub(crate) mod child;
pub(crate) mod command;
pub(crate) mod dialing;
pub(crate) mod end_reason;
pub(crate) mod funds;
pub(crate) mod late;
pub(crate) mod leg;
pub(crate) mod media;
pub(crate) mod number;
pub(crate) mod orders;
pub(crate) mod outage;
pub(crate) mod outcome;
pub(crate) mod record;
pub(crate) mod recording;
pub(crate) mod script;
pub(crate) mod session;
pub(crate) mod stir;
pub(crate) mod terms;
pub(crate) mod transfer;
