//! The outputs of the engine.

use bytes::Bytes;
use holdline_model::{Aor, CallCommand, CallId, Flow, Name, PushAddress, Register, SlotId};
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::Message;

use crate::Event;

/// One output of a [`crate::CallEngine`]. Outputs must be executed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// A message to send.
    Send {
        /// The flow to send on. If its connection has closed, the destination is derived from the
        /// message.
        flow: Flow,
        bytes: Bytes,
    },
    /// A command to propose. Its outcome returns as [`crate::Input::Decided`].
    Propose(CallCommand),
    /// A REGISTER to propose. Its outcome returns as [`crate::Input::Registered`].
    Register {
        /// Correlates the outcome with this request. Unique within the engine.
        ticket: u64,
        command: Box<Register>,
    },
    /// A change to a request outside a call. Its outcome returns as [`crate::Input::Decided`].
    Standalone { step: holdline_model::Step, command: Box<holdline_model::StandaloneCommand> },
    /// A read barrier: apply everything committed so far, then send [`crate::Input::CaughtUp`].
    CatchUp {
        /// Correlates the outcome with this request. Unique within the engine.
        ticket: u64,
    },
    /// Something that a call needs from outside. When it is available, or has failed, send
    /// [`crate::Input::Queried`]. The call may wait for that, for at most three seconds.
    Query { call: CallId, query: Query },
    /// A request to an application. Its result returns as [`crate::Input::Fetched`].
    Fetch(Box<holdline_model::program::Fetch>),
    /// A push notification to send. If that fails, send [`crate::Input::PushFailed`].
    Push(Box<CallPush>),
    /// A BYE over UDP whose slot was lost before its commit. Pass it on to the slot's next owner, because
    /// the call is billed until then. Its time of arrival is the time from which it counts, and
    /// `None` stands for now.
    OrphanedBye { flow: Flow, message: Box<Message>, slot: SlotId },
    /// An occurrence to count or log.
    Event(Event),
}

/// The push notification that wakes an app for a call. Every owner of the call builds the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallPush {
    pub call: CallId,
    /// The index of the app among the call's targets.
    pub attempt: u16,
    pub tenant: Name,
    /// The app's user.
    pub aor: Aor,
    pub to: PushAddress,
    /// The Call-ID that the INVITE will have.
    pub call_id: String,
    /// The From that it will have, without a tag.
    pub from: String,
}

/// A request to the outside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// Resolve a host name, so that [`holdline_routing::Names`] knows the result. The query
    /// counts against the peer that has chosen the name: its trunk, or the domain of its user.
    Dns(LocateRequest, holdline_model::Name),
    /// Fetch the certificate at this URL, so that [`holdline_routing::StirKeys`] can verify with it.
    Certificate(String),
}

/// The outcome of a proposal is unknown: it may or may not have been committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("the outcome of the proposal is not known")]
pub struct Undecided;
