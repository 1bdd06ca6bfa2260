//! The back-to-back user agent (B2BUA) and registrar: two dialogs per call, routing, and recovery
//! of calls after a takeover.
//!
//! The crate is sans-IO: it has no clock, sockets or entropy source. [`CallEngine`] consumes
//! [`Input`]s and produces [`Output`]s. It proposes each change to a call as a `holdline-model`
//! command, and sends nothing that depends on the change until it is committed ("commit before you
//! speak", see docs/concepts/architecture.md). Mapping messages to slots, networking and loading
//! the configuration are left to the server.
//!
//! Invariant: a message that stops a peer's retransmissions or creates state in a peer is output
//! only after the command that lets another node continue has been committed.
//!
//! Invariant: every message that a new owner may have to retransmit is a function of the call
//! record.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

mod admission;
mod allowance;
mod await_apply;
mod call;
mod call_table;
mod capacity;
mod dialogs;
mod emergency;
mod engine;
mod environment;
mod event;
mod index;
mod input;
mod load_shedding;
mod messages;
mod next_hop;
mod options;
mod out_of_dialog;
mod output;
mod rate_limited;
mod reach;
mod recovery;
mod redirect;
mod registrar;
mod rejected_invites;
mod replaces;
mod rewrite;
mod route_test;
mod session_timer;
mod source_check;
mod terms;
mod test_call;
mod timers;
mod transfer;
mod trunk_calls;
mod trust_boundary;
mod udp_mtu;

pub use allowance::{Allowance, Allowed, Throttled, Unlimited};
pub use capacity::{CallCapacity, CapacityOptions};
pub use emergency::EmergencyRate;
pub use engine::CallEngine;
pub use event::{Authentication, DropReason, Event, Registration, RejectReason, Unconfirmed};
pub use input::{Input, Undecided};
pub use load_shedding::NewCall;
pub use messages::is_editable;
pub use next_hop::next_hop_name;
pub use options::{CallOptions, InvalidOptions};
pub use output::Output;
pub use registrar::{Directory, NoUsers, RegistrarOptions, USERS, Unreadable};
pub use route_test::{RouteExplanation, TestedCall};
pub use test_call::TestInvite;
