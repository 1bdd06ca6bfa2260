//! Test calls. This node places a call that is hung up as soon as it is answered, and the result
//! is derived from the CDR.
//!
//! Invariant: the admission includes the call's deadlines, so it ends even if this node dies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{TestCallBody, TestCallView};
use holdline_model::access::SELFTEST_TENANT;
use holdline_model::program::CallError;
use holdline_model::{CallId, Cdr, EndReason, Transport, USERS};
use holdline_routing::{Originate, Routing};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::switch_handle::SwitchHandle;
use holdline_runtime::table::SharedTable;
use holdline_trace::{CallEnding, EndingPhase, TraceVerdict};
use holdline_transport::Ports;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use crate::queries::{DiagnosticsError, TestCallOrder};
use crate::services::Services;

/// Places this node's test calls.
#[derive(Debug)]
pub(crate) struct TestCalls {
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
    table: SharedTable,
    ports: Ports,
    switch: Arc<dyn SwitchHandle>,
    /// Newest first.
    recent: Mutex<VecDeque<NamedTest>>,
}

#[derive(Debug)]
struct NamedTest {
    name: String,
    call: TestCallBody,
    began: Instant,
    view: watch::Receiver<TestCallView>,
}

impl TestCalls {
    pub(crate) fn new(
        replica: Replica,
        services: &Services,
        switch: Arc<dyn SwitchHandle>,
    ) -> Self {
        Self {
            replica,
            config: services.config.clone(),
            table: services.table.clone(),
            ports: services.ports.clone(),
            switch,
            recent: Mutex::default(),
        }
    }

    pub(crate) fn find_or_place(
        &self,
        name: &str,
        order: Option<TestCallOrder>,
    ) -> Result<TestCallView, DiagnosticsError> {
        let mut all = self.recent.lock();
        if let Some(known) = all.iter().find(|known| known.name == name) {
            let is_another = order.is_some_and(|order| order.call != known.call);
            return if is_another {
                Err(DiagnosticsError::NameTaken)
            } else {
                Ok(known.view.borrow().clone())
            };
        }
        let TestCallOrder { call, trace_id } =
            order.ok_or(DiagnosticsError::UnknownTest(self.replica.node))?;
        if all.iter().filter(|test| test.began.elapsed().as_secs() < 60).count() >= PER_MINUTE {
            return Err(DiagnosticsError::Busy(self.replica.node));
        }
        let admitted = self.place(call.clone())?;
        info!(event = "selftest.started", trace_id, "test call started");
        let begun = TestCallView { detail: "in progress".to_owned(), ..TestCallView::default() };
        let (publish, view) = watch::channel(begun.clone());
        all.push_front(NamedTest { name: name.to_owned(), call, began: Instant::now(), view });
        all.truncate(MAX_KEPT);
        let replica = self.replica.clone();
        self.replica.tasks.spawn(async move {
            let view = evaluate(&replica, admitted, &publish).await;
            let TestCallView { passed, status, .. } = &view;
            let call = view.call.map(|call| call.to_string());
            let trunk = view.trunk.as_deref();
            info!(
                event = "selftest.ended",
                trace_id, call, passed, status, trunk, "test call ended"
            );
            publish.send_replace(view);
        });
        Ok(begun)
    }

    fn place(&self, call: TestCallBody) -> Result<Admitted, DiagnosticsError> {
        let mut routing = Routing::clone(&self.config.borrow().routing);
        if call.to.as_ref().is_some_and(|number| routing.may_be_emergency(number)) {
            return Err(DiagnosticsError::Emergency);
        }
        if let Some(group) = call.group {
            let through = routing.only_through(&group.as_str().into());
            routing = through.ok_or(DiagnosticsError::UnknownGroup(group))?;
        }
        let table = self.table.load();
        let addresses = table.addresses_of(self.replica.node);
        let open = addresses
            .iter()
            .copied()
            .filter(|address| self.ports.is_open(Transport::Udp, *address));
        // An address may also serve slots of other nodes, so try keys until one maps to a slot of ours.
        let place = open.cycle().zip(0..MAX_DRAWS).find_map(|(address, key)| {
            let slot = table.slot_for(address, &key.to_be_bytes())?;
            (table.ownership(slot)?.owner == self.replica.node).then_some((address, slot))
        });
        let (local, slot) = place.ok_or(DiagnosticsError::NoAddress(self.replica.node))?;
        let order = Originate {
            slot,
            local,
            tenant: SELFTEST_TENANT.into(),
            from: call.from.unwrap_or_else(|| SELFTEST_TENANT.to_owned()),
            to: call.to,
            answer_timeout: ANSWER_TIMEOUT,
            routing: Some(Arc::new(routing)),
        };
        let (reply, admitted) = oneshot::channel();
        match self.switch.originate(order, reply) {
            true => Ok(admitted),
            false => Err(DiagnosticsError::Busy(self.replica.node)),
        }
    }
}

/// Receives the outcome of a call's admission.
type Admitted = oneshot::Receiver<Result<CallId, CallError>>;

async fn evaluate(
    replica: &Replica,
    admitted: Admitted,
    publish: &watch::Sender<TestCallView>,
) -> TestCallView {
    let failed = |detail| TestCallView { passed: Some(false), detail, ..TestCallView::default() };
    let call = match timeout(GRACE, admitted).await {
        Ok(Ok(Ok(call))) => call,
        Ok(Ok(Err(CallError::Unroutable(cause) | CallError::Limited { cause, .. }))) => {
            return TestCallView {
                status: Some(cause.status),
                end_reason: Some(cause.reason),
                ..failed(TraceVerdict::new(&CallEnding::rejected(cause)).text)
            };
        }
        _ => {
            let detail = "not admitted: check that the cluster has a quorum and a configuration";
            return failed(detail.to_owned());
        }
    };
    publish.send_modify(|view| view.call = Some(call));
    let ended = async {
        loop {
            if let Ok(Some(cdr)) = replica.cdr_of(call).await {
                return cdr;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let view = match timeout(ANSWER_TIMEOUT + GRACE, ended).await {
        Ok(cdr) => verdict(&cdr),
        Err(_) => failed("no CDR was written: check that the cluster has a quorum".to_owned()),
    };
    TestCallView { call: Some(call), ..view }
}

fn verdict(cdr: &Cdr) -> TestCallView {
    let ending = CallEnding::from(cdr);
    let first = cdr.attempts.first();
    let responded_ms =
        cdr.attempts.last().and_then(|last| last.rang_ms.or(last.status.and(last.over_ms)));
    let (passed, detail) = outcome(&ending);
    TestCallView {
        passed: Some(passed),
        detail,
        trunk: cdr.trunk_out.clone().filter(|trunk| trunk.as_str() != USERS),
        status: Some(if cdr.answered_at.is_some() { 200 } else { cdr.cause.status }),
        end_reason: Some(cdr.cause.reason),
        pdd_ms: responded_ms.zip(first).map(|(at, first)| at.saturating_sub(first.sent_ms).into()),
        call: None,
    }
}

/// Returns whether a test call has reached its callee, and the description of its outcome.
fn outcome(ending: &CallEnding) -> (bool, String) {
    let reason = ending.cause.reason;
    let has_trunk = ending.trunk.as_deref().is_some_and(|trunk| trunk != USERS);
    let is_silent =
        matches!(reason, EndReason::NoResponse | EndReason::NoRinging | EndReason::Unreachable);
    if ending.phase == EndingPhase::Answered {
        (true, "answered, hung up, CDR written".to_owned())
    } else if reason == EndReason::Busy && has_trunk {
        (true, "busy, CDR written".to_owned())
    } else if reason == EndReason::NoAnswer {
        (true, "rang, canceled, CDR written".to_owned())
    } else if is_silent && !has_trunk {
        (false, "the node cannot reach its own SIP address: check the host's firewall".to_owned())
    } else {
        (false, TraceVerdict::new(ending).text)
    }
}

/// How long the callee may ring.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The time allowed for the admission, and again for the CDR to appear.
const GRACE: Duration = Duration::from_secs(5);
/// Test calls are rate-limited because carriers charge for them.
const PER_MINUTE: usize = 60;
const MAX_KEPT: usize = 256;
const MAX_DRAWS: u32 = 64;

#[cfg(test)]
mod tests {
    use holdline_model::Cause;

    use super::*;

    fn outcome_at_carrier(cause: Cause) -> (bool, String) {
        outcome(&CallEnding { cause, phase: EndingPhase::Inviting, trunk: Some("a".into()) })
    }

    #[test]
    fn an_icmp_error_is_reported_as_an_unreachable_trunk() {
        let (passed, detail) = outcome_at_carrier(EndReason::Unreachable.cause(408));
        assert!(!passed && detail.starts_with("Trunk problem: trunk a is unreachable"), "{detail}");
    }

    #[test]
    fn an_unanswered_call_passes_only_if_it_rang_or_was_busy() {
        for (cause, expected) in [
            (EndReason::NoAnswer.cause(408), true),
            (EndReason::Busy.cause_with(486, "Busy Here"), true),
            (EndReason::Declined.cause_with(603, "Decline"), false),
            (EndReason::NoRinging.cause(408), false),
        ] {
            let (passed, detail) = outcome_at_carrier(cause);
            assert_eq!(passed, expected, "{detail}");
        }
    }
}
