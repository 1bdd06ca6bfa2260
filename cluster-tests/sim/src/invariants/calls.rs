//! Describes a finished run to [`holdline_check`], which finds the calls that it harmed.

use std::collections::BTreeSet;

use holdline_api::CdrView;
use holdline_check::{Call, Condition, History, Incident, Incidents, Plan, Report};
use holdline_cluster_tests::reconcile::bill;
use holdline_model::{Cdr, EndReason, HangupBy};
use holdline_storage::{CdrQuery, StateReader};

use super::balance::Charges;
use crate::faults::{Fault, Planned};
use crate::sites::{Layout, incident};
use crate::user_agent::UserAgent;
use crate::{config, workload};

/// Reads all CDRs.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn cdrs(state: &StateReader) -> anyhow::Result<Vec<Cdr>> {
    let mut cdrs = Vec::new();
    let mut query = CdrQuery { limit: 1000, ..CdrQuery::default() };
    loop {
        let page = state.cdrs(&query)?;
        cdrs.extend(page.cdrs);
        match page.next {
            Some(next) => query.after = Some(next),
            None => return Ok(cdrs),
        }
    }
}

/// Returns what the user agents saw and what was billed.
#[must_use]
pub fn history(
    user_agents: [&UserAgent; 3],
    cdrs: &[Cdr],
    charges: &Charges,
    layout: Layout,
    incidents: Incidents,
) -> History {
    let dialogs = user_agents.into_iter().flat_map(UserAgent::dialogs);
    let bills = cdrs.iter().map(|cdr| bill(&CdrView::from(cdr)));
    let mut history = History { incidents, ..History::new(dialogs, bills) };
    let unfunded: BTreeSet<String> = charges.unfunded.iter().map(ToString::to_string).collect();
    for call in history.calls.values_mut().filter(|call| call.caller.is_some()) {
        call.plan = plan(call, &unfunded, layout);
    }
    history
}

/// `unfunded` has the IDs of the calls during which the balance was used up.
fn plan(call: &Call, unfunded: &BTreeSet<String>, layout: Layout) -> Plan {
    // The tenant's credit runs out now and then, and `Fault::HangUp` picks any call.
    let is_ordered = call.response().is_some_and(|(status, _)| status == 402)
        || call.bills.iter().any(|bill| {
            (bill.end_reason.is_out_of_money() && unfunded.contains(&bill.call))
                || bill.hangup_by == HangupBy::Admin
        });
    // A caller holds its BYE back while outages keep its re-INVITE from a response.
    let has_expired = call.is_dropped()
        && call.billed_ms() >= config::max_duration_ms(layout)
        && call.bills.iter().all(|bill| bill.end_reason == EndReason::MaxDuration);
    // A menu is answered without a callee. `menus` checks its outcome.
    let is_menu = call.number.starts_with(workload::MENU);
    Plan {
        status: (!is_ordered && !is_menu).then(|| workload::status(&call.number)),
        is_ended_by_switch: is_ordered || has_expired || call.number.starts_with(workload::EXPIRES),
        unmovable: workload::unmovable(&call.number),
        ring_timeout_ms: Some(config::ring_timeout_ms(layout)),
        ..Plan::default()
    }
}

/// Returns what a fault on one LAN does to the cluster.
#[must_use]
pub fn on_lan(planned: &Planned) -> Option<Incident> {
    let is_brief = planned.to_ms - planned.from_ms <= 1_000;
    let condition = match planned.fault {
        Fault::HangUp(_) => return None,
        Fault::Delay(_) | Fault::Disorder(_) => Condition::Reordering,
        Fault::SlowDisk(..) => Condition::Slow,
        Fault::Pause(_) if is_brief => Condition::Stalled,
        Fault::Unplug(_) if is_brief => Condition::Cut,
        // Any node may be the leader.
        Fault::Kill(_) | Fault::DiskFails(_) => Condition::LeaderCrashed,
        // A step of the wall clock looks like a pause.
        Fault::PowerCut(_) | Fault::Pause(_) | Fault::WallJump(..) => Condition::Off,
        Fault::Unplug(_) => Condition::Unreachable,
        Fault::Isolate(_) => Condition::Isolated,
        Fault::Stop(_) | Fault::Drain(_) => Condition::Restarting,
        Fault::Cut(..)
        | Fault::CutOneWay(..)
        | Fault::CutInbound(_)
        | Fault::CutOutbound(_)
        | Fault::BlackHole(_)
        | Fault::BlackHoleInbound(_)
        | Fault::BlackHoleOneWay(..)
        | Fault::LateDelivery(..) => Condition::Impaired,
        Fault::Loss(_) => Condition::Lossy,
        Fault::Blackout | Fault::EmptyMajority(_) => Condition::NoQuorum,
    };
    let address = match planned.fault {
        Fault::Kill(node)
        | Fault::PowerCut(node)
        | Fault::Pause(node)
        | Fault::Unplug(node)
        | Fault::Isolate(node) => Some(config::sip_address(node).ip()),
        _ => None,
    };
    Some(Incident { address, ..incident(condition, None, planned.from_ms, planned.to_ms) })
}

/// Describes each harm, and the calls that are still active although the run is over.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn violations(
    history: &History,
    report: &Report,
    state: &StateReader,
) -> anyhow::Result<Vec<String>> {
    let harms =
        report.harms().map(|finding| format!("harm: {finding}{}", history.calls[&finding.number]));
    let active: u64 = state.count_calls()?.values().map(|counts| counts.active()).sum();
    let leak = (active > 0).then(|| format!("leak: {active} calls are still active"));
    Ok(harms.chain(leak).collect())
}
