//! Converts engine events into metrics and log lines, which contain no phone numbers or Call-IDs.
//! The exception is the user of a failed REGISTER.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use arc_swap::ArcSwap;
use holdline_call::{DropReason, Event};
use holdline_history::stats::CUSTOMERS;
use holdline_model::{Aor, CallId, Epoch, Name, Relocation, SlotId, Target, WaitReport};
use holdline_protect::allowances;
use holdline_routing::{InviteOutcome, Routing, TrunkEvent, TrunkRole, TrunkState, TrunksView};
use tracing::{debug, error, info, warn};

/// Returns the value of the label `trunk`. Only carriers have their own, because they are few.
fn trunk_label(routing: &Routing, trunk: &Name) -> String {
    let is_carrier = routing.trunk(trunk).is_some_and(|trunk| trunk.role == TrunkRole::Carrier);
    if is_carrier || trunk.as_str() == Target::USERS {
        trunk.to_string()
    } else {
        CUSTOMERS.to_owned()
    }
}

/// Counts and logs an engine event.
pub(crate) fn event(event: &Event, routing: &ArcSwap<Routing>) {
    let label = |trunk: &Name| trunk_label(&routing.load(), trunk);
    match event {
        Event::Request { method } => {
            holdline_metrics::sip_requests_received_total(*method).increment(1);
        }
        Event::ResponseReceived { method, class } => {
            let class = class_label(*class);
            holdline_metrics::sip_responses_received_total(*method, class).increment(1);
        }
        Event::ResponseSent { method, class } => {
            let class = class_label(*class);
            holdline_metrics::sip_responses_sent_total(*method, class).increment(1);
        }
        Event::Admitted { .. }
        | Event::Limited { .. }
        | Event::Marked { .. }
        | Event::Attempted { .. }
        | Event::Answered { .. }
        | Event::Ended { .. } => progress(event),
        Event::Throttled { class, operation, status } => {
            allowances::count_rejection(*operation, *status);
            debug!(%class, operation = operation.as_str(), status, "request rejected by a rate limit");
        }
        Event::Recovered { call, resent } => {
            holdline_metrics::calls_recovered_total().increment(1);
            debug!(%call, resent, "recovered");
        }
        Event::Flagged { call, trunk, flag } => {
            holdline_metrics::calls_flagged_total(label(trunk), *flag).increment(1);
            debug!(%call, %trunk, flag, "flagged");
        }
        Event::StirVerified { trunk, result } => {
            holdline_metrics::stir_verifications_total(label(trunk), result.as_str()).increment(1);
        }
        Event::Signed { kind, has_key } => {
            let outcome = if *has_key { "signed" } else { "no_key" };
            holdline_metrics::stir_signatures_total(*kind, outcome).increment(1);
        }
        Event::Authenticated { outcome } => {
            holdline_metrics::sip_authentications_total(outcome.as_str()).increment(1);
        }
        Event::PushWaitEnded { outcome } => {
            holdline_metrics::push_waits_total(*outcome).increment(1)
        }
        Event::Registered { outcome } => {
            holdline_metrics::registrations_total(outcome.as_str()).increment(1);
        }
        Event::SubscriptionEnded { why } => {
            holdline_metrics::subscriptions_ended_total(why.as_str()).increment(1);
        }
        Event::RequestRejected { reason, .. } => {
            holdline_metrics::sip_requests_rejected_total(reason.as_str()).increment(1);
        }
        Event::Unreadable { trunk, why } => {
            warn!(
                event = "sip.malformed", %trunk, why,
                "malformed message from a trunk was rejected or dropped"
            );
        }
        Event::Dropped { reason } => dropped_by_engine(*reason),
        Event::Undecided { call } => {
            debug!(%call, "the outcome of a proposal is unknown; retrying");
        }
        Event::ProposalRejected { call, reason } => {
            holdline_metrics::call_proposals_rejected_total().increment(1);
            error!(
                event = "proposal.rejected", %call, reason,
                "a proposal was rejected as invalid; this indicates a bug"
            );
        }
        Event::GaveUp { call, what } => {
            holdline_metrics::sip_timeouts_total(what.as_str()).increment(1);
            info!(
                event = "call.peer_timed_out", %call, what = what.as_str(),
                "timed out waiting for the peer's acknowledgment"
            );
        }
        Event::Relocated { call, trunk, outcome } => {
            let outcome = outcome.as_str();
            holdline_metrics::call_relocations_total(label(trunk), outcome).increment(1);
            debug!(%call, %trunk, outcome, "relocation of a leg ended");
        }
        Event::Ordered { call, result, .. } => {
            debug!(%call, is_accepted = result.is_ok(), "order decided");
        }
        Event::NotPlaced { call, .. } => debug!(%call, "call not placed"),
        Event::ScriptFailed { call, reason, cause } => {
            holdline_metrics::call_script_failures_total(*reason).increment(1);
            debug!(%call, status = cause.status, cause = %cause.text, "script step failed");
        }
        Event::VerbStarted { call, step } => debug!(%call, step, "verb started"),
        Event::NotRecorded { call, cause } => debug!(%call, cause, "recording failed"),
        Event::NotReplaced { call, cause } => {
            debug!(%call, status = cause.status, cause = %cause.text, "party not connected");
        }
        // The trunk monitor counts the first, and the second accompanies an event that is counted.
        Event::Trunk(_) | Event::RegisterFailed { .. } => {}
        // The statistics count it once it is committed.
        Event::CallRejected(_) => {}
        // The shard raises an alarm.
        Event::MediaPortsExhausted => {}
        Event::Transfer { call, kind, outcome } => transfer(*call, kind.as_str(), outcome),
    }
}

fn transfer(call: CallId, kind: &'static str, outcome: &holdline_call::TransferOutcome) {
    holdline_metrics::call_transfers_total(kind, outcome.as_str()).increment(1);
    match outcome {
        holdline_call::TransferOutcome::Rejected(cause) => info!(
            event = "call.transfer_rejected", %call, kind, cause = %cause.text,
            "the call was not transferred or forwarded; test the destination with `holdline route test`"
        ),
        holdline_call::TransferOutcome::Failed => info!(
            event = "call.transfer_failed", %call,
            "the new party of a transfer was not connected; `holdline call trace` shows its response"
        ),
        _ => debug!(%call, kind, outcome = outcome.as_str(), "transfer"),
    }
}

/// Logs a rejected request.
pub(crate) fn rejected(trunk: Option<&Name>, from: IpAddr, method: &str, reason: &str) {
    match trunk {
        Some(trunk) => info!(
            event = "sip.request_rejected", %trunk, %from, method, reason,
            "request from a trunk rejected"
        ),
        None => info!(event = "sip.request_rejected", %from, method, reason, "request rejected"),
    }
}

/// Logs a failed REGISTER. The user is text from the network, but an [`Aor`] is short and printable.
pub(crate) fn register_failed(user: Option<&Aor>, from: IpAddr, status: u16, reason: &str) {
    let user = user.map(Aor::as_str);
    info!(event = "registration.failed", user, %from, status, reason, "registration failed");
}

/// Logs a leg that could not be moved away from a lost address.
pub(crate) fn not_moved(call: CallId, trunk: &Name, outcome: Relocation) {
    warn!(
        event = "call.not_moved", %call, %trunk, outcome = outcome.as_str(),
        "cannot move a leg away from a lost address; check that the peer accepts re-INVITEs from \
         every SIP address of the cluster"
    );
}

/// Counts and logs the progress of a call.
fn progress(event: &Event) {
    match event {
        Event::Admitted { call, trunk } => {
            holdline_metrics::calls_admitted_total().increment(1);
            debug!(%call, %trunk, "admitted");
        }
        Event::Limited { class, shortage, status } => {
            let shortage = shortage.as_str();
            let status = status.to_string();
            holdline_metrics::limit_calls_rejected_total(shortage, status).increment(1);
            debug!(%class, shortage, "call rejected by a limit");
        }
        Event::Marked { call } => {
            holdline_metrics::limit_calls_marked_total().increment(1);
            debug!(%call, "call admitted over a limit and marked");
        }
        Event::Attempted { call, trunk } => {
            holdline_metrics::call_failovers_total().increment(1);
            debug!(%call, %trunk, "failing over to the next target");
        }
        Event::Answered { call, setup_ms } => {
            holdline_metrics::calls_answered_total().increment(1);
            debug!(%call, setup_ms, "answered");
        }
        Event::Ended { call, disposition, by, cdr } => {
            holdline_metrics::calls_ended_total(disposition.as_str(), by.as_str()).increment(1);
            debug!(%call, disposition = disposition.as_str(), by = by.as_str(), ?cdr, "ended");
        }
        _ => {}
    }
}

/// Records a slot's recovery, and the time since its change of owner was seen.
pub(crate) fn recovered(slot: SlotId, epoch: Epoch, calls: usize, took: Duration) {
    holdline_metrics::call_recovery_duration_seconds().record(took.as_secs_f64());
    info!(event = "slot.recovered", %slot, %epoch, calls, ?took, "slot recovered");
}

/// Updates the metrics of a [`holdline_model::WaitQueue`].
pub(crate) fn queue(WaitReport { reason, entered, left, overflowed, .. }: WaitReport) {
    if entered > 0 {
        holdline_metrics::sip_waits_total(reason).increment(entered);
    }
    if overflowed > 0 {
        holdline_metrics::queue_overflows_total(format!("sip_{reason}")).increment(overflowed);
    }
    if entered != left {
        holdline_metrics::sip_queued_messages(reason).increment(entered as f64 - left as f64);
    }
}

/// Counts and logs an event of the trunk monitor.
pub(crate) fn trunk_event(event: &TrunkEvent, routing: &Routing) {
    let label = |trunk: &Name| trunk_label(routing, trunk);
    match event {
        TrunkEvent::Probed { trunk, is_alive } => {
            let outcome = if *is_alive { "ok" } else { "failed" };
            holdline_metrics::trunk_probes_total(label(trunk), outcome).increment(1);
        }
        TrunkEvent::ReachabilityChanged { trunk, reachability } => {
            info!(
                event = "trunk.reachability_changed", %trunk, %reachability,
                "trunk reachability changed"
            );
        }
        TrunkEvent::StateChanged { trunk, state } => state_changed(trunk, label(trunk), state),
        TrunkEvent::Failed { trunk, result } => {
            let reason = match result {
                InviteOutcome::TimedOut => "timeout",
                InviteOutcome::Slow => "post_dial_delay",
                InviteOutcome::Unreachable => "unreachable",
                InviteOutcome::AddressFailed => "address",
                InviteOutcome::Dead => "dead",
                InviteOutcome::Failed { .. }
                | InviteOutcome::First { .. }
                | InviteOutcome::Progress => "status",
            };
            holdline_metrics::trunk_failures_total(label(trunk), reason).increment(1);
        }
    }
}

fn state_changed(trunk: &str, label: String, state: &TrunkState) {
    match state {
        TrunkState::Down { .. } => {
            holdline_metrics::trunk_outages_total(label).increment(1);
            warn!(event = "trunk.down", trunk, "trunk is down; see `holdline trunk show {trunk}`");
        }
        TrunkState::Disabled => {
            info!(event = "trunk.disabled", trunk, "trunk disabled by an administrator")
        }
        // The activation of the configuration has logged the cause.
        TrunkState::Unusable(_) => {}
        TrunkState::Recovering(_) => {
            info!(event = "trunk.recovering", trunk, "trunk is recovering and receives trial calls")
        }
        TrunkState::Up => info!(event = "trunk.up", trunk, "trunk is up"),
    }
}

/// Sets the gauges of the trunks in `view`. A trunk whose DNS lookup failed is reported as down.
pub(crate) fn trunks(view: &TrunksView, unresolved: &BTreeSet<Name>) {
    for (trunk, health) in &view.trunks {
        let is_down = unresolved.contains(trunk)
            && !matches!(health.state, TrunkState::Disabled | TrunkState::Unusable(_));
        let state = if is_down { "down" } else { health.state.as_str() };
        trunk_state(trunk, Some(state));
        let calls = u32::try_from(health.calls).unwrap_or(u32::MAX);
        holdline_metrics::trunk_active_calls(trunk.to_string()).set(calls);
        if let Some(ms) = health.latency_ms {
            holdline_metrics::trunk_latency_seconds(trunk.to_string()).set(f64::from(ms) / 1_000.0);
        }
    }
}

/// Sets the gauges of the trunks that are no longer configured to 0. The exporter cannot delete a
/// series.
pub(crate) fn removed_trunks(previous: &TrunksView, current: &TrunksView) {
    for (trunk, health) in &previous.trunks {
        if !current.trunks.contains_key(trunk) {
            trunk_state(trunk, None);
            holdline_metrics::trunk_active_calls(trunk.to_string()).set(0.0_f64);
            if health.latency_ms.is_some() {
                holdline_metrics::trunk_latency_seconds(trunk.to_string()).set(0.0_f64);
            }
        }
    }
}

/// Sets the series of the given state to 1, and the trunk's other series to 0.
fn trunk_state(trunk: &Name, state: Option<&str>) {
    for label in ["up", "recovering", "down", "disabled", "unusable"] {
        holdline_metrics::trunk_state(trunk.to_string(), label).set(u8::from(state == Some(label)));
    }
}

/// Counts a dropped message.
pub(crate) fn dropped(reason: &'static str) {
    holdline_metrics::sip_dropped_total(reason).increment(1);
}

fn dropped_by_engine(reason: DropReason) {
    dropped(reason.as_str());
    if reason == DropReason::BadRecord {
        holdline_metrics::calls_lost_total().increment(1);
        error!(
            event = "call.lost",
            "cannot rebuild a call from its record, so the call is lost; its tombstone and CDR remain"
        );
    }
}

const fn class_label(class: u16) -> &'static str {
    match class {
        1 => "1xx",
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        5 => "5xx",
        6 => "6xx",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use holdline_routing::{Reachability, TrunkHealth};
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    /// Returns a view with one trunk, `a`, which is up.
    fn view() -> TrunksView {
        let health = TrunkHealth {
            state: TrunkState::Up,
            reachability: Reachability::Reachable,
            prober: None,
            latency_ms: None,
            quality: None,
            calls: 1,
        };
        let mut view = TrunksView::default();
        view.trunks.insert(Name::from("a"), health);
        view
    }

    /// Returns the series whose value is 1 after `report` has run.
    fn series_at_one(report: impl FnOnce()) -> Vec<String> {
        let recorder = PrometheusBuilder::new().build_recorder();
        ::metrics::with_local_recorder(&recorder, report);
        let text = recorder.handle().render();
        text.lines().filter(|line| line.ends_with("} 1")).map(str::to_owned).collect()
    }

    #[test]
    fn unresolved_trunk_is_reported_as_down() {
        let series = series_at_one(|| trunks(&view(), &BTreeSet::from([Name::from("a")])));
        assert!(series.iter().any(|line| line.contains("state=\"down\"")), "{series:?}");
        assert!(!series.iter().any(|line| line.contains("state=\"up\"")), "{series:?}");
    }

    #[test]
    fn gauges_of_a_removed_trunk_are_set_to_zero() {
        let remaining = |current: TrunksView| {
            series_at_one(|| {
                trunks(&view(), &BTreeSet::new());
                removed_trunks(&view(), &current);
            })
        };
        assert_eq!(remaining(view()).len(), 2);
        assert_eq!(remaining(TrunksView::default()).len(), 0);
    }
}
