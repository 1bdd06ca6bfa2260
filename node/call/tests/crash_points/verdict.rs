//! Checks the outcome of a run, both on its own and against the fault-free baseline.

use holdline_model::{Disposition, HangupBy};

use super::caller::Ended;
use super::commit_before_send;
use super::in_dialog::InDialogOutcome;
use super::limit::Limit;
use super::node::Counts;
use super::point::Point;
use super::trace::TraceEntry;
use super::world::{START, World};

/// The final state of the peers and the CDRs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) caller: (Option<u16>, Option<Ended>),
    pub(crate) early_sdp: bool,
    pub(crate) pracked: bool,
    pub(crate) in_dialog: InDialogOutcome,
    pub(crate) callees: Vec<CalleeOutcome>,
    pub(crate) cdrs: Vec<CdrOutcome>,
}

/// The disposition, status and hang-up party of a CDR.
type CdrOutcome = (Disposition, u16, HangupBy);

/// The final state of one callee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CalleeOutcome {
    pub(crate) invited: bool,
    pub(crate) status: Option<u16>,
    pub(crate) acked: bool,
    pub(crate) ended: Option<Ended>,
    pub(crate) in_dialog: InDialogOutcome,
    /// The callee is ringing, but none of its responses reached the owner. It must not be canceled
    /// (RFC 3261 section 9.1) and is left to time out.
    pub(crate) never_reached_owner: bool,
}

impl Outcome {
    /// Compares two outcomes. If `lossy` is set, ignores messages that are not retransmitted and
    /// may be missed during loss or a long outage: provisional responses, and the ACK for a 2xx
    /// whose dialog has ended.
    fn agrees_with(&self, expected: &Self, lossy: bool) -> bool {
        let core = |outcome: &Self| {
            let mut outcome = outcome.clone();
            if lossy {
                outcome.early_sdp = false;
                for callee in &mut outcome.callees {
                    callee.acked |= callee.ended.is_some();
                }
            }
            outcome
        };
        core(self) == core(expected)
    }
}

/// A finished run.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) point: Point,
    pub(crate) outcome: Outcome,
    pub(crate) duration_ms: u64,
    pub(crate) counts: Counts,
    pub(crate) second_counts: Counts,
    pub(crate) takeovers: u32,
    pub(crate) violations: Vec<String>,
    pub(crate) trace: Vec<TraceEntry>,
}

/// Runs a point and applies all checks that need no baseline.
pub(crate) fn run(point: &Point) -> Run {
    let mut world = World::new(point);
    world.run();
    let outcome = outcome(&world);
    let mut violations = std::mem::take(&mut world.violations);
    violations.extend(commit_before_send::violations(&world.trace));
    violations.extend(contradictions(&outcome, point.script.limit));
    violations.extend(cdr_violations(&world));
    if point.script.reconfigured {
        violations.extend(super::versions::violations(&world));
    }
    // If all of the caller's ACKs are lost before its BYE, the switch never gets the SDP.
    if !world.is_lossy() && world.callees.iter().any(|callee| callee.bare_ack) {
        violations.push("the ACK for a late offer had no SDP".to_owned());
    }
    let mut in_dialog = world.callees.iter().map(|callee| &callee.in_dialog);
    if !world.is_lossy()
        && (world.caller.in_dialog.bare_ack() || in_dialog.any(|in_dialog| in_dialog.bare_ack()))
    {
        violations.push("the ACK for a re-INVITE with a late offer had no SDP".to_owned());
    }
    let mut in_dialog = world.callees.iter().map(|callee| &callee.in_dialog);
    // A nonzero seed adds jitter, which may reorder datagrams.
    let in_order = !world.is_lossy() && point.seed == 0;
    if in_order
        && (world.caller.in_dialog.overtaken() || in_dialog.any(|in_dialog| in_dialog.overtaken()))
    {
        violations.push("a request originated by the switch had too low a CSeq".to_owned());
    }
    if !world.consensus.tables.expiry.is_empty() || !world.consensus.tables.calls.is_empty() {
        violations.push("calls remain in the replicated tables".to_owned());
    }
    Run {
        point: point.clone(),
        outcome,
        duration_ms: world.consensus.tables.cdrs.last().map_or(0, |cdr| cdr.duration_ms),
        counts: world.counts(),
        second_counts: world.second_counts(),
        takeovers: world.takeovers,
        violations,
        trace: std::mem::take(&mut world.trace),
    }
}

/// Returns the run's violations, including differences from the baseline. In a race script, any
/// consistent result is valid.
pub(crate) fn against(run: &Run, baseline: &Run) -> Vec<String> {
    let mut violations = run.violations.clone();
    if run.point.script.race {
        return violations;
    }
    let (got, expected) = (&run.outcome, &baseline.outcome);
    let lossy = run.point.loss > 0 || run.point.takeover_ms > 600;
    if !got.agrees_with(expected, lossy) {
        violations.push(format!("{got:?}\n      instead of {expected:?}"));
    }
    let error_ms = run.duration_ms.abs_diff(baseline.duration_ms);
    let allowed_ms = allowed_duration_error_ms(run);
    if error_ms > allowed_ms {
        violations.push(format!(
            "{} ms billed instead of {}: error {error_ms} ms, tolerance {allowed_ms} ms",
            run.duration_ms, baseline.duration_ms
        ));
    }
    violations
}

/// Returns the tolerance for the billed duration.
///
/// A single takeover adds its outage plus one second. With exponential backoff, a retransmission
/// may arrive only after twice the outage and may then hit the next outage, so slow or multiple
/// takeovers count four times. Packet loss may add a few retransmissions, and each unknown outcome
/// adds a commit.
fn allowed_duration_error_ms(run: &Run) -> u64 {
    let outage_ms = run.point.takeover_ms * u64::from(run.takeovers);
    let is_long = run.takeovers > 1 || run.point.takeover_ms > 600;
    let takeovers_ms = if is_long { 4 * outage_ms } else { outage_ms };
    let loss_ms = if run.point.loss > 0 { 12_000 } else { 0 };
    takeovers_ms + 1_000 + 2 * run.point.commit_ms + loss_ms
}

fn outcome(world: &World) -> Outcome {
    let callees = world.callees.iter().map(|callee| CalleeOutcome {
        invited: callee.invited(),
        status: callee.status,
        acked: callee.acked,
        ended: callee.ended,
        in_dialog: callee.in_dialog.outcome(),
        never_reached_owner: world.is_lossy()
            && callee.invited()
            && callee.status.is_none()
            && !callee.reached_owner,
    });
    let cdrs = world.consensus.tables.cdrs.iter();
    Outcome {
        caller: (world.caller.status, world.caller.ended),
        early_sdp: world.caller.early_sdp,
        pracked: world.caller.pracked,
        in_dialog: world.caller.in_dialog.outcome(),
        callees: callees.collect(),
        cdrs: cdrs.map(|cdr| (cdr.disposition, cdr.cause.status, cdr.hangup_by)).collect(),
    }
}

/// Returns inconsistencies between the caller, the callees and the CDR that no script allows.
fn contradictions(outcome: &Outcome, limit: Limit) -> Vec<String> {
    let mut violations = Vec::new();
    if limit.may_reject() && outcome.cdrs.is_empty() {
        if outcome.caller != (Some(503), None) {
            violations.push(format!("rejected, but the caller saw {:?}", outcome.caller));
        }
        if outcome.callees.iter().any(|callee| callee.invited) {
            violations.push("rejected, but a callee was invited".to_owned());
        }
        return violations;
    }
    // A redirect to another number ends the call with its own CDR and starts a new call.
    let went_on = |cdr: &&CdrOutcome| matches!(cdr, (_, 300..=302, HangupBy::Switch));
    let cdrs: Vec<&CdrOutcome> = outcome.cdrs.iter().filter(|cdr| !went_on(cdr)).collect();
    let [(disposition, status, _)] = cdrs.as_slice() else {
        return vec![format!("{} CDRs instead of one", cdrs.len())];
    };
    let (caller_status, ended) = outcome.caller;
    let up = outcome.callees.iter().filter(|callee| callee.status == Some(200));
    for callee in up.clone() {
        if callee.ended.is_none() {
            violations.push(format!("a callee is left connected: {callee:?}"));
        }
    }
    if *disposition == Disposition::Answered {
        if caller_status != Some(200) || ended.is_none() {
            violations.push(format!("billed as answered, but the caller saw {:?}", outcome.caller));
        }
        if up.count() == 0 {
            violations.push("billed as answered, but no callee answered".to_owned());
        }
    } else if caller_status != Some(*status) || ended.is_some() {
        violations.push(format!("billed with {status}, but the caller saw {:?}", outcome.caller));
    }
    for callee in &outcome.callees {
        let silenced = callee.acked || callee.ended.is_some();
        let is_settled = callee.never_reached_owner || (callee.status.is_some() && silenced);
        if callee.invited && !is_settled {
            violations.push(format!("a callee is left ringing: {callee:?}"));
        }
    }
    violations
}

fn cdr_violations(world: &World) -> Vec<String> {
    let mut violations = Vec::new();
    for cdr in &world.consensus.tables.cdrs {
        if cdr.owners.len() != cdr.takeovers as usize + 1 || cdr.takeovers > world.takeovers {
            violations.push(format!("{} takeovers, owners {:?}", cdr.takeovers, cdr.owners));
        }
        if cdr.caller_call_id != "first-leg@10.2.0.1"
            || !cdr.callee_call_id.starts_with(&format!("hl{}", cdr.call))
            || !cdr.callee_call_id.ends_with('c')
            || cdr.tenant.as_str() != "acme"
            || cdr.started_at.0 < START
        {
            violations.push(format!("the CDR is wrong: {cdr:?}"));
        }
        if cdr.cause == holdline_model::EndReason::AckTimeout.cause(408) && cdr.duration_ms > 0 {
            violations.push(format!(
                "{} ms billed for a call that was never acknowledged",
                cdr.duration_ms
            ));
        }
    }
    violations
}
