//! The `tracing` span in which a shard handles an input or an output of a call.
//!
//! The span is named `call`, and has the fields `node`, `slot` and `call`. An initial INVITE and a
//! request outside a call have only a slot. Neither the span nor its events contain phone numbers
//! or Call-IDs.
//!
//! Invariant: unless the log filter enables the span, it costs one level check. Nothing is parsed,
//! formatted or allocated.

use holdline_call::{Event, Input, Output};
use holdline_model::{CallId, CallIdentifier, IdentifierKind, NodeId, SlotId};
use holdline_sip::message::Message;
use tracing::field::{Empty, display};
use tracing::span::EnteredSpan;
use tracing::{Span, debug, debug_span};

/// Enters the span of an input, and logs it if it is a SIP message.
pub(crate) fn enter_input(node: NodeId, input: &Input) -> Option<EnteredSpan> {
    let span = new_span(node)?;
    let (slot, call) = match input {
        Input::Sip { message, slot, .. } => (*slot, call_of(message)),
        Input::Decided { call, .. }
        | Input::Queried { call, .. }
        | Input::Fetched { call, .. }
        | Input::HangUp { call }
        | Input::MediaTimedOut { call }
        | Input::Silence { call, .. }
        | Input::Digit { call, .. }
        | Input::AudioEvent { call }
        | Input::InviteCopied { call, .. } => (call.slot, Some(*call)),
        Input::Gained { slot, .. } | Input::Lost { slot } => (*slot, None),
        // The other inputs, such as a tick, may affect any call. Their outputs get their own spans.
        _ => return None,
    };
    let entered = enter(span, slot, call);
    if let Input::Sip { message, .. } = input {
        log_message(message, "received");
    }
    Some(entered)
}

/// Enters the span of the call that an output names, and logs it if it is a SIP message. An output
/// that names no call stays in the span of its input.
pub(crate) fn enter_output(node: NodeId, output: &Output) -> Option<EnteredSpan> {
    let span = new_span(node)?;
    let call = match output {
        Output::Send { bytes, .. } => {
            let message = Message::parse(bytes.clone()).ok()?;
            let entered = call_of(&message).map(|call| enter(span, call.slot, Some(call)));
            log_message(&message, "sending");
            return entered;
        }
        Output::Propose(command) => command.call,
        Output::Fetch(fetch) => fetch.call,
        Output::Event(
            Event::Admitted { call, .. }
            | Event::Marked { call }
            | Event::Attempted { call, .. }
            | Event::Answered { call, .. }
            | Event::Ended { call, .. }
            | Event::Recovered { call, .. }
            | Event::Undecided { call }
            | Event::ProposalRejected { call, .. }
            | Event::GaveUp { call, .. },
        ) => *call,
        _ => return None,
    };
    Some(enter(span, call.slot, Some(call)))
}

/// Returns an empty span, or `None` if the log filter disables it. It has no parent, because an
/// output's span replaces that of the input.
fn new_span(node: NodeId) -> Option<Span> {
    let span = debug_span!(parent: None, "call", node = node.0, slot = Empty, call = Empty);
    (!span.is_disabled()).then_some(span)
}

fn enter(span: Span, slot: SlotId, call: Option<CallId>) -> EnteredSpan {
    span.record("slot", u64::from(slot.0));
    if let Some(call) = call {
        span.record("call", display(call));
    }
    span.entered()
}

/// Returns the call that our To tag or our branch names. The signature is not verified.
fn call_of(message: &Message) -> Option<CallId> {
    let tag = message.to().tag.and_then(|tag| CallIdentifier::from_tag(tag.as_bytes()));
    let branch =
        message.top_via().branch.and_then(|branch| CallIdentifier::from_branch(branch.as_bytes()));
    let mut ours = tag.into_iter().chain(branch);
    ours.find(|identifier| identifier.kind != IdentifierKind::Stateless)
        .map(|identifier| identifier.call)
}

fn log_message(message: &Message, direction: &str) {
    debug!(method = message.method().as_str(), status = message.status(), "{direction}");
}
