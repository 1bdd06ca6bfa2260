//! Passes the caller's ledger, the callee's ledger and the CDRs of some calls to [`holdline_check`],
//! and measures their takeover.

use std::collections::HashSet;
use std::time::Duration;

use holdline_api::{CdrKind, CdrView};
use holdline_check::{Bill, Call, Condition, Finding, History, Incident, Report};
use holdline_model::{Disposition, HangupBy, Relocation, TransferKind};
use tokio::time::Instant;

use crate::ua::{Anomaly, Ledger};

/// How long a cluster may take to get back to normal after a node has returned.
const RECOVERY_MS: u64 = 10_000;

/// The expected outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// Answered, then hung up by one side.
    Answered,
    /// Answered, then ended by the switch, as the test has ordered.
    EndedBySwitch,
    /// Canceled by the caller before it was answered.
    Canceled,
}

/// Calls that are verified together.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The called numbers.
    pub numbers: Vec<String>,
    pub expect: Expect,
    /// The node kill that happened during these calls, if that was the only fault.
    pub kill: Option<Kill>,
    /// Calls for which a node sent a message that could not have been committed.
    pub spoke_too_soon: Vec<String>,
}

impl Batch {
    /// Creates a batch without a kill.
    #[must_use]
    pub const fn new(numbers: Vec<String>, expect: Expect) -> Self {
        Self { numbers, expect, kill: None, spoke_too_soon: Vec::new() }
    }
}

/// A node kill, and its timing.
#[derive(Clone, Copy, Debug)]
pub struct Kill {
    /// The fault whose promises the calls are held to.
    pub condition: Condition,
    /// Just before the signal.
    pub at: Instant,
    /// Messages received after this instant cannot be from the killed node.
    pub silent_from: Instant,
}

/// A fault that a test has caused.
#[derive(Clone, Copy, Debug)]
pub struct Downtime {
    pub condition: Condition,
    pub from: Instant,
    pub until: Option<Instant>,
}

/// The result of verifying a batch.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// All harms and allowances. Its times count from the test's first call or fault.
    pub report: Report,
    /// The first harm to each call, other than an anomaly.
    pub lost: Vec<Finding>,
    /// The protocol violations by called number.
    pub anomalies: Vec<(String, Anomaly)>,
    /// Sorted times from the kill to the successor's first response, for each call that received
    /// one.
    pub takeover: Vec<Duration>,
    /// Calls that have at least one record.
    pub cdrs_found: usize,
    /// Number of calls for which a node sent a message that could not have been committed.
    pub spoke_too_soon: usize,
    /// The largest difference between a CDR's duration and the talk time, with or without an allowance.
    pub duration_error: Duration,
}

impl Verdict {
    /// Returns whether no call was harmed.
    #[must_use]
    pub fn clean(&self) -> bool {
        self.lost.is_empty() && self.anomalies.is_empty() && self.spoke_too_soon == 0
    }
}

/// Returns a percentile of sorted values (nearest rank).
#[must_use]
pub fn percentile<T: Copy>(sorted: &[T], percent: usize) -> Option<T> {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied()
}

/// Returns the checked fields of a CDR.
#[must_use]
pub fn bill(cdr: &CdrView) -> Bill {
    fn named<T: Copy>(all: &[T], name: &str, as_str: fn(T) -> &'static str) -> T {
        *all.iter()
            .find(|variant| as_str(**variant) == name)
            .expect("the API uses the model's names")
    }
    use Disposition::{Answered, Busy, Canceled, Failed, NoAnswer};
    use HangupBy::{Admin, Callee, Caller, Switch, Timer};
    let dispositions = [Answered, NoAnswer, Busy, Failed, Canceled];
    Bill {
        number: cdr.number().to_owned(),
        call: cdr.call.to_string(),
        is_own: cdr.kind == CdrKind::Call,
        is_surplus: cdr.kind == CdrKind::Surplus,
        side_charge: (cdr.kind == CdrKind::Inbound)
            .then_some(TransferKind::Inbound)
            .or((cdr.kind == CdrKind::Caller).then_some(TransferKind::Caller)),
        callee_call_id: cdr.callee_call_id.clone(),
        disposition: named(&dispositions, cdr.disposition.as_str(), Disposition::as_str),
        status: cdr.status,
        end_reason: cdr.end_reason,
        hangup_by: named(
            &[Caller, Callee, Admin, Timer, Switch],
            cdr.hangup_by.as_str(),
            HangupBy::as_str,
        ),
        duration_ms: cdr.duration_ms,
        ends_with_increment: cdr
            .billed_seconds
            .is_some_and(|seconds| seconds * 1_000 == cdr.duration_ms),
        is_estimated: cdr.end_estimated,
        relocation: named(&Relocation::ALL, cdr.relocation.as_str(), Relocation::as_str),
    }
}

/// Checks a batch against the ledgers of the caller and the callee, and the CDRs.
#[must_use]
pub fn reconcile(
    batch: &Batch,
    caller: &Ledger,
    callee: &Ledger,
    cdrs: &[CdrView],
    downtime: &[Downtime],
) -> Verdict {
    let first = caller.entries().first().and_then(|entry| entry.events.first());
    let starts = downtime.iter().map(|outage| outage.from).chain(first.map(|event| event.at));
    let start = starts.min().unwrap_or_else(Instant::now);
    let ms = |at: Instant| u64::try_from((at - start).as_millis()).unwrap_or(u64::MAX);
    let numbers: HashSet<&str> = batch.numbers.iter().map(String::as_str).collect();
    let entries =
        numbers.iter().flat_map(|number| caller.calls(number).chain(callee.calls(number)));
    let bills = cdrs.iter().filter(|cdr| numbers.contains(cdr.number())).map(bill);
    let mut history = History::new(entries.map(|entry| entry.map_time(ms)), bills);
    for number in &batch.numbers {
        let plan = &mut history.call(number).plan;
        plan.status = Some(if batch.expect == Expect::Canceled { 487 } else { 200 });
        plan.is_ended_by_switch = batch.expect == Expect::EndedBySwitch;
    }
    let incident = |outage: &Downtime| {
        let until = outage.until.map_or(u64::MAX, ms);
        let recovered = until.saturating_add(RECOVERY_MS);
        Incident {
            condition: outage.condition,
            site: None,
            address: None,
            from: ms(outage.from),
            until,
            recovered,
        }
    };
    history.incidents = downtime.iter().map(incident).collect();

    let report = holdline_check::check(&history);
    let mut lost: Vec<_> =
        report.harms().filter(|finding| finding.anomaly.is_none()).cloned().collect();
    lost.dedup_by(|next, first| next.number == first.number);
    let anomalies = report
        .harms()
        .filter_map(|finding| Some((finding.number.clone(), finding.anomaly.clone()?)));
    let anomalies = anomalies.collect();
    let errors = history.calls.values().filter_map(Call::overbilled_ms).map(i64::unsigned_abs);
    Verdict {
        lost,
        anomalies,
        takeover: takeover(batch, caller),
        cdrs_found: history.calls.values().filter(|call| !call.bills.is_empty()).count(),
        spoke_too_soon: batch.spoke_too_soon.len(),
        duration_error: Duration::from_millis(errors.max().unwrap_or(0)),
        report,
    }
}

fn takeover(batch: &Batch, caller: &Ledger) -> Vec<Duration> {
    let time = |number: &String| {
        let kill = batch.kill?;
        Some(caller.call(number)?.response_after(kill.silent_from)? - kill.at)
    };
    let mut times: Vec<Duration> = batch.numbers.iter().filter_map(time).collect();
    times.sort_unstable();
    times
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_was_not_placed_or_got_an_uncommitted_response_is_not_clean() {
        let nothing = Ledger::default();
        let is_clean = |batch: &Batch| reconcile(batch, &nothing, &nothing, &[], &[]).clean();
        let mut batch = Batch::new(Vec::new(), Expect::Answered);
        assert!(is_clean(&batch));
        assert!(!is_clean(&Batch::new(vec!["100".into()], Expect::Answered)));
        batch.spoke_too_soon.push("100".into());
        assert!(!is_clean(&batch));
    }

    #[test]
    fn percentiles_are_nearest_rank() {
        assert_eq!(percentile::<u8>(&[], 50), None);
        assert_eq!(percentile(&[1, 2, 3, 4], 50), Some(2));
        assert_eq!(percentile(&[1, 2, 3, 4], 99), Some(4));
        assert_eq!(percentile(&[7], 1), Some(7));
    }
}
