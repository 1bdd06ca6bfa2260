//! The outputs of the engine.

use bytes::Bytes;
use holdline_model::{CallCommand, Flow, Register};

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
    /// A read barrier: apply everything committed so far, then send [`crate::Input::CaughtUp`].
    CatchUp {
        /// Correlates the outcome with this request. Unique within the engine.
        ticket: u64,
    },
    /// An occurrence to count or log.
    Event(Event),
}
