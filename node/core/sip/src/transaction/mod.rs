//! The four SIP transaction state machines (RFC 3261 section 17, with the Accepted state of RFC
//! 6026). They use no sockets or clock, and do not parse messages.
//!
//! | Transaction | RFC 3261 | Timers | States |
//! |---|---|---|---|
//! | [`InviteClient`] | 17.1.1 | A, B, D, M | Calling, Proceeding, Completed, Accepted, Terminated |
//! | [`InviteServer`] | 17.2.1 | G, H, I, L | Proceeding, Completed, Confirmed, Accepted, Terminated |
//! | [`NonInviteClient`] | 17.1.2 | E, F, K | Trying, Proceeding, Completed, Terminated |
//! | [`NonInviteServer`] | 17.2.2 | J | Trying, Proceeding, Completed, Terminated |
//!
//! To drive a transaction, call `handle(now, input)`, then `poll()` until it returns `None`. Set a
//! timer for `next_timer()` and pass `Input::Timer` when it fires; an early or late timer is
//! harmless. The transaction user (TU) builds every message, and the transaction stores it only
//! while it may need retransmitting. The TU also matches messages to transactions (17.1.3, 17.2.3).
//!
//! Replication requires two deviations from RFC 3261:
//! - A transaction sends only what the TU supplies ("commit before you speak"). There is no
//!   automatic `100 Trying` and no automatic ACK for a failure response, because both would stop
//!   the peer's retransmissions. Until the TU responds, retransmissions are absorbed.
//! - A transaction can be *recovered*: created in the state it had on a failed node, and
//!   retransmitting either immediately or at a given time.
//!
//! Every ignored input is listed explicitly with its RFC clause.
//!
//! Invariants:
//! - `Event::Terminated` occurs exactly once and is the last output. Afterwards `next_timer()` is
//!   `None`.
//! - After `handle(now, Input::Timer)`, `next_timer()` is later than `now`.
//! - No sequence of inputs causes a panic.

mod invite_client;
mod invite_server;
mod non_invite_client;
mod non_invite_server;
mod pending;
mod response_class;
mod retransmit;
mod timers;

pub use invite_client::{
    InviteClient, InviteClientEvent, InviteClientInput, InviteClientOutput, InviteClientState,
};
pub use invite_server::{
    InviteServer, InviteServerEvent, InviteServerInput, InviteServerOutput, InviteServerState,
};
pub use non_invite_client::{
    NonInviteClient, NonInviteClientEvent, NonInviteClientInput, NonInviteClientOutput,
    NonInviteClientState,
};
pub use non_invite_server::{
    NonInviteServer, NonInviteServerEvent, NonInviteServerInput, NonInviteServerOutput,
    NonInviteServerState,
};
pub use response_class::ResponseClass;
pub use timers::{TimerConfig, TimerConfigError};

#[cfg(test)]
mod tests;
