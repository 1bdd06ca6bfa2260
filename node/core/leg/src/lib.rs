//! A leg of a call: one SIP dialog with its transactions, its flow and its timers (RFC 3261
//! sections 12 to 17).
//!
//! A leg is inbound or outbound, and knows nothing of other legs. It decides nothing either: the
//! call's controller (`holdline-call`) tells it what to send, and the leg composes the message,
//! retransmits it, and reports timeouts. The crate is sans-IO.
//!
//! | type | holds |
//! |---|---|
//! | [`holdline_model::LegRecord`] | the replicated state: the dialog and the last SDP |
//! | [`LegView`] | that record together with the leg's identifiers and target |
//! | [`Leg`] | the owner's unreplicated state: transactions and what it has seen of the peer |
//! | [`ActiveLeg`] | both, with the time and the output queue, while an input is handled |
//!
//! Invariant: every message is a function of the [`LegView`] and of the content that the controller
//! passes in. A successor that repeats an operation therefore sends a true retransmission.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

pub mod absent;
mod compose;
pub mod dialog;
pub mod digest;
mod guarded_body;
pub mod header_policy;
mod leg;
mod options;
mod reach;
pub mod reply;
mod transaction;
mod udp_mtu;
mod view;

pub use compose::{CancelReason, Content, InviteResponse, Request, request_id};
pub use leg::{ActiveLeg, Leg, LegEnv, LegEvent, LegOutput, Peer};
pub use options::{CallOptions, InvalidOptions};
pub use reach::{PeerReach, TrunkHosts, is_leg_of_user};
pub use transaction::{Served, ServerTransaction};
pub use udp_mtu::{LargeRequests, MAX_DATAGRAM_BYTES, WithoutTcp};
pub use view::{LegView, RequestKind};
