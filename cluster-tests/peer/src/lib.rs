//! SIP peers: a user agent that places and answers any number of calls, and records what it sees.
//!
//! It is written from RFC 3261 and shares no code with the switch, so that a bug in the switch's
//! SIP stack is not mirrored here. It supports only IP addresses, and sends no media.
//!
//! An [`Endpoint`] follows a [`CallerPlan`] or a [`CalleeScript`] for each call. Each call has an
//! [`Entry`] in the [`Ledger`] that records every message and every [`Anomaly`]. A retransmission
//! must match the original byte for byte.
//!
//! When a node dies, the peer keeps sending to the same address, as a real one does. The virtual IP
//! moves to a surviving node.
//!
//! [`check`] has the checkers for the messages that a switch sends. Only its `commit_first` looks inside
//! call commands and records. The crate is sans-IO: time and randomness are arguments.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

pub mod check;
mod dialog;
mod endpoint;
mod ids;
mod ledger;
mod message;
mod plan;
mod resend;
mod syntax;

pub use dialog::{Flavor, Path};
pub use endpoint::{Endpoint, Exchange, Media, UaDatagram};
pub use ledger::{Anomaly, Entry, Kind, Ledger, LedgerEvent, Stray, UaRole, Way};
pub use message::{Draft, Malformed, UaMessage, UaMethod, UaStartLine};
pub use plan::{CalleeScript, CallerPlan, InDialog, Last, Order, PlannedRequest, Trigger, When};
pub use resend::Time;
pub use syntax::{audio_address, sdes};

/// A header that the switch must relay unchanged. It identifies a request on every leg.
pub const MARKER: &str = "X-Holdline-Test";
