//! What an operator asks of the call engine to try the routes: a route test, or a test call.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::{CallRecord, Cause, Millis, Name, SlotId, Target};

use crate::Routing;

/// The hypothetical call of a route test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TestedCall {
    /// The caller's URI.
    pub from: String,
    /// Whether `from` is that of a past call, which may have presented another party.
    pub is_past_caller: bool,
    /// The Request-URI.
    pub to: String,
    /// Whether `to` is that of a past call, whose technical prefix is already removed.
    pub is_past_callee: bool,
    /// The inbound trunk, or `None` for a call from a user.
    pub trunk: Option<Name>,
    /// The tenant to assume if `from` is not a known user.
    pub tenant: Name,
    /// Additional headers for the INVITE.
    pub headers: Vec<(String, String)>,
    /// The ingress PoP, or `None` for the engine's own.
    pub pop: Option<Name>,
    /// The time of the call, or `None` for now.
    pub at: Option<Millis>,
}

impl TestedCall {
    /// A URI suffix that stands for the local address at which the call arrives.
    pub const HERE: &str = "@here.invalid";
}

/// The result of a route test.
#[derive(Clone, Debug, Default)]
pub struct RouteExplanation {
    /// The configuration version used.
    pub version: u64,
    /// The routing decisions in order, one sentence each.
    pub steps: Vec<String>,
    /// Why the call would be rejected, if it would.
    pub rejection: Option<Cause>,
    /// The record that would be proposed, or `None` if the call would be rejected statelessly.
    pub record: Option<CallRecord>,
    /// The targets in the order in which they would be tried, each with the headers of its INVITE.
    pub targets: Vec<(Target, Vec<String>)>,
    /// The limits that would apply. The engine does not know them and leaves this for its caller to
    /// fill.
    pub limits: Vec<String>,
}

/// A test call. It is hung up as soon as it is answered.
#[derive(Clone, Debug)]
pub struct Originate {
    /// The slot of the call, which the engine must own.
    pub slot: SlotId,
    /// A SIP address of this node.
    pub local: SocketAddr,
    /// The tenant whose routes and limits apply.
    pub tenant: Name,
    /// The user part of the caller ID, which the tenant need not own.
    pub from: String,
    /// The number to call, or `None` for the node's own test destination, which answers at once.
    pub to: Option<String>,
    /// How long the callee may ring.
    pub answer_timeout: Duration,
    /// The routing to use instead of the active configuration.
    pub routing: Option<Arc<Routing>>,
}
