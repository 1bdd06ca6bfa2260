//! What a shard hands to the recorder: copies and shared bytes, nothing worked out yet.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::limit::Demand;
use holdline_model::{
    Admit, CallId, CallRecord, CallTerms, Hop, Millis, Name, RouteDecision, SlotId, Target,
};

use crate::{CallEnding, Handover, TraceEvent, TraceId};

/// Something that happened in a shard.
#[derive(Debug)]
pub enum Observation {
    /// A message came.
    Received(Hop, Bytes),
    /// A message goes.
    Sent(Hop, Bytes),
    /// The last message was not acted upon, for this reason.
    Ignored(&'static str),
    /// An INVITE is refused without state; with trunk and tenant, if its source has any.
    Refused(TraceId, Box<CallEnding>, Option<(Name, Name)>),
    /// An admission is proposed.
    Began(Box<CallFacts>),
    /// Something happened to a call.
    Call(CallId, TraceEvent),
    /// A slot is ours, with these calls.
    Gained(SlotId, Handover, Vec<RecoveredCall>),
    /// A slot is not ours any more.
    Lost(SlotId),
}

/// What an admission says of a call.
#[derive(Debug)]
pub struct CallFacts {
    pub(crate) call: CallId,
    pub(crate) tenant: Name,
    pub(crate) trunk: Name,
    pub(crate) call_id: Name,
    pub(crate) from_tag: String,
    pub(crate) hop: Hop,
    pub(crate) demand: Demand,
    pub(crate) decision: RouteDecision,
    pub(crate) targets: Vec<(Name, SocketAddr)>,
}

/// A call that another node had.
#[derive(Debug)]
pub struct RecoveredCall {
    pub(crate) facts: CallFacts,
    pub(crate) started: Millis,
    pub(crate) attempt: u16,
    pub(crate) invite: Bytes,
    pub(crate) ending: Option<CallEnding>,
}

impl Observation {
    /// About how much memory it holds on to.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Received(_, bytes) | Self::Sent(_, bytes) => bytes.len(),
                Self::Gained(_, _, calls) => size_of_val(calls.as_slice()),
                Self::Began(_) => size_of::<CallFacts>(),
                Self::Ignored(_) | Self::Refused(..) | Self::Call(..) | Self::Lost(_) => 0,
            }
    }
}

impl CallFacts {
    /// Of a call that is about to be admitted.
    #[must_use]
    pub fn new(call: CallId, admit: &Admit) -> Self {
        Self {
            call,
            tenant: admit.tenant.clone(),
            trunk: admit.trunk.clone(),
            call_id: admit.call_id.as_str().into(),
            from_tag: admit.from_tag.clone(),
            hop: admit.hop,
            demand: admit.demand.clone(),
            decision: decision(admit.terms.as_deref()),
            targets: places(&admit.targets),
        }
    }
}

impl From<&CallRecord> for RecoveredCall {
    fn from(record: &CallRecord) -> Self {
        let admission = &record.admission;
        let facts = CallFacts {
            call: record.call,
            tenant: admission.tenant.clone(),
            trunk: admission.trunk.clone(),
            call_id: admission.call_id.as_str().into(),
            from_tag: admission.from_tag.clone(),
            hop: admission.hop,
            demand: admission.demand.clone(),
            decision: decision(record.terms()),
            targets: places(&record.targets),
        };
        let (invite, ending) = (record.invite.clone(), CallEnding::of(record));
        Self { facts, started: admission.at, attempt: record.attempt, invite, ending }
    }
}

impl TraceEvent {
    /// The call has gone on to its present targets.
    #[must_use]
    pub fn failed_over(record: &CallRecord) -> Self {
        let round = usize::from(record.attempt)..usize::from(record.round().end);
        Self::FailedOver(places(record.targets.get(round).unwrap_or_default()))
    }
}

fn decision(terms: Option<&CallTerms>) -> RouteDecision {
    terms.map(|terms| terms.decision.clone()).unwrap_or_default()
}

fn places(targets: &[Target]) -> Vec<(Name, SocketAddr)> {
    targets.iter().map(|target| (target.trunk.clone(), target.hop.peer)).collect()
}
