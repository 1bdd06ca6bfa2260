//! Reconciles three ledgers: the caller's messages, the callee's messages and the CDRs. A call is
//! lost if either party missed a message that it should have received, regardless of what the
//! switch reports.

use std::collections::BTreeMap;

use holdline_api::CdrView;
use holdline_cluster_tests::reconcile::{Batch, Expect, Loss, Verdict as Reconciled, reconcile};
use holdline_cluster_tests::ua::UaRole;
use tokio::time::Instant;

use super::{CheckResult, Checker, Finding};
use crate::fact::{CallFact, Heal, Inject, Run};
use crate::history::{History, HistoryOp, edn, ledger, pairs};

pub(super) const CHECKER: Checker = Checker {
    name: "ledgers",
    about: "no call is lost: the caller's ledger, the callee's ledger and the CDRs agree",
    check,
};

/// Call counts for one phase under one fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Calls placed.
    pub calls: usize,
    /// Calls lost.
    pub lost: usize,
    /// Lost calls by reason.
    pub why: BTreeMap<String, usize>,
}

/// A call and the result of reconciling its ledgers.
pub(super) struct ReconciledCall<'a> {
    pub(super) call: CallFact,
    pub(super) invoke: &'a HistoryOp,
    pub(super) verdict: Reconciled,
}

/// Reconciles every call in the history.
pub(super) fn reconciled(history: &History) -> Vec<ReconciledCall<'_>> {
    let start = Instant::now();
    let caller = ledger(history, UaRole::Caller, start);
    let callee = ledger(history, UaRole::Callee, start);
    let mut cdrs: BTreeMap<String, Vec<CdrView>> = BTreeMap::new();
    for (_, cdr) in history.facts::<CdrView>("cdr") {
        cdrs.entry(cdr.number().to_owned()).or_default().push(cdr);
    }
    // Kamailio writes no CDRs here, so only the caller's and callee's ledgers are compared.
    let records = Run::of(history).is_none_or(|run| run.system != "kamailio");
    let prepare = |pair: crate::history::Pair<'_>| {
        let call: CallFact = edn::from_value(&pair.invoke.value).ok()?;
        let expect = if call.expect == "canceled" { Expect::Canceled } else { Expect::Answered };
        let mut batch = Batch::new(vec![call.number.clone()], expect);
        batch.records = records;
        let of_call = cdrs.get(&call.number).map_or(&[][..], Vec::as_slice);
        Some((call, batch, of_call))
    };
    let lossy = lossy_times(history);
    pairs(history, &["call"])
        .into_iter()
        .filter_map(|pair| {
            let (invoke, end) = (pair.invoke, pair.end.map_or(u64::MAX, |end| end.time));
            let (call, batch, of_call) = prepare(pair)?;
            let mut verdict = reconcile(&batch, &caller, &callee, of_call);
            if lossy.iter().any(|(from, to)| *from < end && *to > invoke.time) {
                verdict.lost.retain(|(_, loss)| *loss != Loss::NoAck);
            }
            Some(ReconciledCall { call, invoke, verdict })
        })
        .collect()
}

/// Returns the time intervals in which the network may drop SIP packets.
///
/// In these intervals a missing ACK is not a loss: if the only ACK is dropped and the call ends
/// before the callee retransmits its 200, no switch could have delivered it.
fn lossy_times(history: &History) -> Vec<(u64, u64)> {
    let healed: BTreeMap<u64, u64> =
        history.facts::<Heal>("healed").map(|(op, heal)| (heal.id, op.time)).collect();
    let lossy = |(op, inject): (&HistoryOp, Inject)| {
        let to = healed.get(&inject.id).copied().unwrap_or(u64::MAX);
        LOSSY.contains(&inject.fault.as_str()).then_some((op.time, to))
    };
    history.facts::<Inject>("inject").filter_map(lossy).collect()
}

/// Faults that drop packets between nodes and user agents.
const LOSSY: [&str; 3] = ["packet-loss", "isolate", "drop-then-kill"];

/// Returns losses by fault and phase. Background calls are listed under the fault `none`. The
/// table of an aborted run is empty, because its calls had no chance to finish.
#[must_use]
pub fn losses(history: &History) -> BTreeMap<(String, String), Losses> {
    let faults: BTreeMap<u64, String> =
        history.facts::<Inject>("inject").map(|(_, inject)| (inject.id, inject.fault)).collect();
    let mut table: BTreeMap<(String, String), Losses> = BTreeMap::new();
    if crate::fact::Aborted::of(history).is_some() {
        return table;
    }
    for reconciled in reconciled(history) {
        let fault = reconciled.call.fault_id.and_then(|id| faults.get(&id)).cloned();
        let key = (fault.unwrap_or_else(|| "none".into()), reconciled.call.phase.clone());
        let cell = table.entry(key).or_default();
        cell.calls += 1;
        if let Some((_, loss)) = reconciled.verdict.lost.first() {
            cell.lost += 1;
            *cell.why.entry(loss.to_string()).or_default() += 1;
        }
    }
    table
}

fn check(history: &History) -> CheckResult {
    let all = reconciled(history);
    if all.is_empty() {
        return CheckResult::idle(CHECKER.name, "no calls");
    }
    let mut findings = Vec::new();
    for reconciled in &all {
        for (number, loss) in &reconciled.verdict.lost {
            let call = &reconciled.call;
            let fault_id = call.fault_id.map(|id| format!(", fault {id}")).unwrap_or_default();
            let detail = format!("call {number} ({}{fault_id}): {loss}", call.phase);
            findings.push(Finding::new(detail, &lines_of(history, number, reconciled.invoke)));
        }
    }
    let summary = format!("{} calls, {} lost", all.len(), findings.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

/// Returns the history entries that refer to the call to `number`.
pub(super) fn lines_of<'a>(
    history: &'a History,
    number: &str,
    invoke: &'a HistoryOp,
) -> Vec<&'a HistoryOp> {
    let mut lines = vec![invoke];
    let about = |op: &&HistoryOp| {
        op.index != invoke.index
            && matches!(op.value.field("number"), Some(edn::Value::Text(text)) if text == number)
    };
    lines.extend(history.ops.iter().filter(about));
    lines
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn history(without: &[&str]) -> History {
        let builder = HistoryBuilder::default().inject(1, "pause").call(1, "100", Some(1));
        builder.ledgers("100", 1000, without).cdr("5.0", "100", 1000).done()
    }

    #[test]
    fn a_call_in_all_three_ledgers_is_valid() {
        assert_eq!(check(&history(&[])).verdict, Verdict::Valid);
    }

    #[test]
    fn a_message_missed_by_either_party_is_a_loss() {
        for missing in ["caller 200 INVITE", "callee ACK", "caller over", "callee over"] {
            let result = check(&history(&[missing]));
            assert_eq!(result.verdict, Verdict::Invalid, "{missing}");
            assert!(result.findings[0].lines.len() >= 3, "{:?}", result.findings);
        }
        let unbilled =
            HistoryBuilder::default().call(1, "100", None).ledgers("100", 1000, &[]).done();
        assert_eq!(check(&unbilled).verdict, Verdict::Invalid);
    }

    #[test]
    fn losses_are_counted_by_fault_and_phase() {
        let table = losses(&history(&["callee ACK"]));
        let cell = &table[&("pause".to_owned(), "talking".to_owned())];
        assert_eq!((cell.calls, cell.lost, cell.why.len()), (1, 1, 1));
    }

    #[test]
    fn is_idle_without_calls() {
        assert_eq!(check(&HistoryBuilder::default().done()).verdict, Verdict::Idle);
    }
}
