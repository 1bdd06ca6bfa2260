//! The raw events that a shard passes to the recorder. They are cheap to create: all processing
//! happens in the recorder.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::limit::Demand;
use holdline_model::program::{CallError, NewCall};
use holdline_model::{
    Admit, CallId, CallRecord, CallTerms, Controller, EndReason, Flow, Millis, Name, RouteDecision,
    SlotId, Target,
};

use crate::{CallEnding, Handover, TraceEvent, TraceId};

/// An event in a shard.
#[derive(Debug)]
pub enum Observation {
    /// A SIP message was received.
    Received(Flow, Bytes),
    /// A SIP message was sent.
    Sent(Flow, Bytes),
    /// The last message was ignored for this reason.
    Ignored(&'static str),
    /// An INVITE was rejected statelessly. Includes the trunk and tenant of its source, if known.
    Rejected(TraceId, Box<CallEnding>, Option<(Name, Name)>),
    /// This REGISTER failed. Includes the tenant of its user, if that user exists.
    RegisterFailed(Flow, Bytes, Box<CallEnding>, Option<Name>),
    /// An API request was rejected before it became a call.
    NotPlaced(Box<UnplacedCall>),
    /// A call's admission was proposed.
    Began(Box<AdmittedCall>),
    /// An event of a known call.
    Call(CallId, TraceEvent),
    /// This node gained a slot that contains these calls.
    Gained(SlotId, Handover, Vec<RecoveredCall>),
    /// This node lost a slot.
    Lost(SlotId),
    /// These traces contain an erased number, so nothing more is added to them.
    Erased(Vec<TraceId>),
}

/// Stands in for the inbound trunk of a call that the API placed.
const API: &str = "api";

/// The data that tracing needs from a call's admission.
#[derive(Debug)]
pub struct AdmittedCall {
    pub(crate) call: CallId,
    pub(crate) tenant: Name,
    pub(crate) trunk: Name,
    pub(crate) call_id: Name,
    pub(crate) from_tag: String,
    pub(crate) flow: Flow,
    pub(crate) demand: Demand,
    pub(crate) decision: RouteDecision,
    pub(crate) targets: Vec<(Name, SocketAddr)>,
}

/// The data that tracing needs from an API request that placed no call.
#[derive(Debug)]
pub struct UnplacedCall {
    pub(crate) key: [u8; 32],
    pub(crate) tenant: Name,
    pub(crate) from: Name,
    pub(crate) to: Name,
    pub(crate) ending: CallEnding,
}

/// A call that this node took over.
#[derive(Debug)]
pub struct RecoveredCall {
    pub(crate) admitted: AdmittedCall,
    pub(crate) started: Millis,
    pub(crate) attempt: u16,
    pub(crate) invite: Bytes,
    pub(crate) ending: Option<CallEnding>,
}

impl Observation {
    /// Returns the approximate amount of memory that the observation keeps alive.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Received(_, bytes)
                | Self::Sent(_, bytes)
                | Self::RegisterFailed(_, bytes, ..) => bytes.len(),
                Self::Gained(_, _, calls) => size_of_val(calls.as_slice()),
                Self::Erased(traces) => size_of_val(traces.as_slice()),
                Self::NotPlaced(_) => size_of::<UnplacedCall>(),
                Self::Began(_) => size_of::<AdmittedCall>(),
                Self::Ignored(_) | Self::Rejected(..) | Self::Call(..) | Self::Lost(_) => 0,
            }
    }
}

impl AdmittedCall {
    /// Extracts the data from a proposed admission.
    #[must_use]
    pub fn new(call: CallId, admit: &Admit) -> Self {
        Self {
            call,
            tenant: admit.owner().clone(),
            trunk: if admit.is_placed() { API.into() } else { admit.trunk.clone() },
            call_id: admit.call_id.as_str().into(),
            from_tag: admit.from_tag.clone(),
            flow: admit.flow,
            demand: admit.demand.clone(),
            decision: decision(admit.terms.as_deref()),
            targets: target_addresses(&admit.targets),
        }
    }
}

impl UnplacedCall {
    /// Describes a request that failed validation. `key` identifies its trace, and its tenant may
    /// read `reason`.
    #[must_use]
    pub fn invalid(key: [u8; 32], tenant: Name, from: Name, to: Name, reason: Name) -> Self {
        let ending = CallEnding::rejected(EndReason::InvalidApiRequest.cause_with(400, reason));
        Self { key, tenant, from, to, ending }
    }

    /// Extracts the data from a request and its rejection.
    #[must_use]
    pub fn new(call: &NewCall, error: &CallError) -> Self {
        let cause = match error {
            CallError::CallerId(_) => EndReason::ForeignCallerId.cause_with(403, error),
            CallError::Unroutable(cause) | CallError::Limited { cause, .. } => cause.clone(),
            CallError::KeyReused | CallError::NotFound | CallError::Conflict(_) => {
                EndReason::InvalidApiRequest.cause_with(400, error)
            }
            CallError::Unavailable => EndReason::NotAdmitted.cause_with(503, error),
        };
        let from = call.from.to_string().into();
        let to = call.to.to_string().into();
        let ending = CallEnding::rejected(cause);
        Self { key: call.key.key, tenant: call.tenant.clone(), from, to, ending }
    }
}

impl From<&CallRecord> for RecoveredCall {
    fn from(record: &CallRecord) -> Self {
        let admission = &record.admission;
        let admitted = AdmittedCall {
            call: record.call,
            tenant: record.tenant().clone(),
            trunk: if record.is_placed() { API.into() } else { admission.trunk.clone() },
            call_id: admission.call_id.as_str().into(),
            from_tag: admission.from_tag.clone(),
            flow: admission.flow,
            demand: admission.demand.clone(),
            decision: decision(record.terms()),
            targets: target_addresses(&record.targets),
        };
        // Other controllers store an INVITE that the switch composed instead of receiving it.
        let is_received = record.controller == Controller::Bridge;
        let invite = if is_received { record.invite.clone() } else { Bytes::new() };
        let ending = CallEnding::of(record);
        let started = admission.utc_offset.to_utc(admission.at);
        Self { admitted, started, attempt: record.attempt, invite, ending }
    }
}

impl TraceEvent {
    /// Returns the event for the record's current targets: a failover, or the first of a new party.
    #[must_use]
    pub fn attempted(record: &CallRecord) -> Self {
        let round = usize::from(record.attempt)..usize::from(record.round().end);
        let party = |index: usize| record.targets.get(index).map(|target| target.party);
        let is_new_party = round.start.checked_sub(1).and_then(party) != party(round.start);
        let targets = target_addresses(record.targets.get(round).unwrap_or_default());
        if is_new_party { Self::Dialed(targets) } else { Self::FailedOver(targets) }
    }
}

fn decision(terms: Option<&CallTerms>) -> RouteDecision {
    terms.map(CallTerms::decision_for_owner).unwrap_or_default()
}

fn target_addresses(targets: &[Target]) -> Vec<(Name, SocketAddr)> {
    targets.iter().map(|target| (target.trunk.clone(), target.flow.peer)).collect()
}
