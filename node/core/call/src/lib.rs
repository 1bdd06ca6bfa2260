//! The call engine: admits calls, runs their controllers, and recovers them after a takeover. It
//! also hosts the registrar.
//!
//! A call is a list of legs (`holdline-leg`) and a controller that decides what an event on one leg
//! means for the others.
//!
//! | module | subject |
//! |---|---|
//! | `engine` | matches inputs to calls |
//! | `admission` | routes new calls and further parties |
//! | `controller` | runs each call |
//! | `input`, `output`, `event` | what the engine consumes and produces |
//! | `environment` | what all calls of an engine share |
//! | `media` | plans the relay's ports and SDP, announcements and recordings |
//! | `identity` | caller ID, diversions and STIR/SHAKEN |
//! | `transfer` | the target of a REFER, dialog references, and links between calls |
//! | `session_timer` | who refreshes a session, and when it expires |
//! | `rejection` | the response to a rejected request, and to its retransmissions |
//! | `loopback` | the node's test destination |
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
mod controller;
mod engine;
mod environment;
mod event;
mod identity;
mod input;
mod loopback;
mod media;
mod output;
mod rejection;
mod session_timer;
mod transfer;

pub use controller::gained::GainedCall;
pub use engine::{CallEngine, NewCall};
pub use environment::MediaRelay;
pub use environment::capacity::CallCapacity;
pub use environment::gaps::Gap;
pub use environment::overloads::Overloads;
pub use event::{
    Authentication, DropReason, Event, Registration, RejectReason, TransferOutcome, Unconfirmed,
    rejected_invite,
};
pub use holdline_leg::CallOptions;
pub use holdline_registrar::{
    Directory, LoginCounts, NoUsers, RegistrarOptions, USERS, Unreadable,
};
pub use holdline_registrar::{KeepaliveOptions, Keepalives, NatKeepalive, PushOptions};
pub use holdline_routing::Addresses;
pub use input::Input;
pub use loopback::is_loopback_request;
pub use output::{CallPush, Output, Query, Undecided};
