//! Traces of the fake cluster: node 1 has the INVITE, its commit and the end of each call.

use async_trait::async_trait;
use holdline_model::{CallRecord, NodeId, Side};
use holdline_routing::Routing;
use holdline_trace::{
    CallEnding, CallSummary, CapturedMessage, GatheredTraces, NodeTraces, TraceEntry, TraceEvent,
    TraceId, TraceRequest,
};

use super::{Fake, START};
use crate::cluster_api::TraceApi;

#[async_trait]
impl TraceApi for Fake {
    async fn traces(&self, question: &TraceRequest, _: &[NodeId]) -> GatheredTraces {
        let mut found = NodeTraces { since: Some(START), ..NodeTraces::default() };
        for record in self.calls.values() {
            let summary = summary(record);
            let (trace, at) = (summary.trace, summary.started);
            if match question {
                TraceRequest::SearchTraces(search) => search.matches(&summary),
                TraceRequest::ReadTrace(wanted, _) => *wanted == trace,
            } {
                found.summaries.push(summary);
                found.entries.extend(events(record).map(|event| TraceEntry { trace, at, event }));
            }
        }
        GatheredTraces {
            nodes: [(NodeId(1), found)].into(),
            silent: self.dead.iter().copied().collect(),
        }
    }
}

fn summary(record: &CallRecord) -> CallSummary {
    let admission = &record.admission;
    CallSummary {
        trace: TraceId(record.call.nonce),
        calls: vec![record.call],
        started: admission.at,
        tenant: Some(admission.tenant.clone()),
        trunk: Some(admission.trunk.clone()),
        from: Routing::number(&admission.from).into(),
        to: Routing::number(&admission.to).into(),
        call_id: admission.call_id.as_str().into(),
        status: record.end.as_ref().map(|end| end.cause.status),
        ..CallSummary::default()
    }
}

fn events(record: &CallRecord) -> impl Iterator<Item = TraceEvent> {
    let bytes = format!("INVITE {} SIP/2.0\r\nCSeq: 1 INVITE\r\n\r\n", record.admission.to).into();
    let invite =
        CapturedMessage { leg: Side::Caller, is_sent: false, flow: record.admission.flow, bytes };
    let committed = TraceEvent::Committed { change: "Admit".into(), took_us: 1_200 };
    let ended = CallEnding::of(record).map(Box::new).map(TraceEvent::Ended);
    [TraceEvent::Message(invite), committed].into_iter().chain(ended)
}
