//! Checks the money of a prepaid tenant.
//!
//! - Each acknowledged top-up is in the ledger exactly once, and the ledger has no others.
//! - On every node, the final balance is the top-ups minus the prices of the CDRs, and nothing is
//!   left reserved.
//! - No sample of the balance is overspent by more than one increment per active call, apart from
//!   what the CDRs flag as overrun.
//! - A CDR flags more than one increment only if its call overlapped a fault that can stop service.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api::{BalanceView, CdrView};
use holdline_check::Call;
use holdline_check::cluster::Funds;
use holdline_cluster_tests::ua::UaRole;
use holdline_model::Money;

use super::{CheckResult, Checker, Finding, Verdict, ms};
use crate::fact::{AttemptFact, Converged, Inject, Prepaid, TopUpFact};
use crate::history::{History, HistoryOp, OpType, dialogs, pairs};

pub(super) const CHECKER: Checker = Checker {
    name: "balance",
    about: "top-ups minus rated CDRs equals the balance, which is not overspent",
    check,
};

/// The faults during which a quorum keeps serving all calls.
const KEEPS_QUORUM: [&str; 9] = [
    "kill-leader",
    "kill-follower",
    "kill-bystander",
    "kill-random",
    "kill-long",
    "partition-leader",
    "partition-follower",
    "drain",
    "short-drain",
];

/// Money changes hands between two samples, so a tenant may have run out if one shows less than this
/// many increments.
const NEARLY_OUT: u64 = 20;

/// The prepaid tenant's balance over time.
pub(super) struct Samples {
    /// The numbers that it has called.
    numbers: BTreeSet<String>,
    /// The time of each sample, and whether the money may have run out since the one before.
    samples: Vec<(u64, bool)>,
}

impl Samples {
    pub(super) fn of(history: &History) -> Self {
        let Some((_, prepaid)) = history.facts::<Prepaid>("prepaid").next() else {
            return Self { numbers: BTreeSet::new(), samples: Vec::new() };
        };
        let cdrs = history.facts::<CdrView>("cdr").map(|(_, cdr)| cdr);
        let own = cdrs.filter(|cdr| cdr.tenant.as_str() == prepaid.tenant);
        let low = money(&prepaid.increment).scaled(NEARLY_OUT, 1);
        let mut paid = Money::ZERO;
        let mut samples = Vec::new();
        for (op, view) in history.facts::<BalanceView>("balance") {
            let top_ups = view.topped_up - std::mem::replace(&mut paid, view.topped_up);
            samples.push((ms(op.time), view.balance - view.reserved - top_ups < low));
        }
        Self { numbers: own.map(|cdr| cdr.number().to_owned()).collect(), samples }
    }

    /// Returns whether the balance bears out a CDR that says that a call has run out of money.
    pub(super) fn may_have_run_out(&self, call: &Call) -> bool {
        let from = call.placed().unwrap_or_default();
        let until = call.first_bye().map_or(u64::MAX, |(bye, _)| bye.at);
        let first = self.samples.partition_point(|(at, _)| *at < from);
        let last = self.samples.partition_point(|(at, _)| *at < until);
        // The samples stop while their node is down.
        let during = self.samples.get(first.saturating_sub(1)..=last);
        let is_low = during.is_none_or(|during| {
            during.iter().any(|(_, is_low)| *is_low)
                || during.windows(2).any(|pair| pair[1].0 - pair[0].0 > 1_000)
        });
        self.numbers.contains(&call.number) && is_low
    }
}

/// An unreadable amount becomes one that no sum can equal.
fn money(text: &str) -> Money {
    text.parse().unwrap_or(Money(i128::MIN / 2))
}

fn funds(view: &BalanceView) -> Funds {
    let BalanceView { balance, overrun, reserved, reserving_calls, .. } = *view;
    Funds { balance, overrun, reserved, calls: reserving_calls }
}

fn check(history: &History) -> CheckResult {
    let Some((_, prepaid)) = history.facts::<Prepaid>("prepaid").next() else {
        return CheckResult::idle(CHECKER.name, "no prepaid tenant");
    };
    let cdrs =
        history.facts::<CdrView>("cdr").filter(|(_, cdr)| cdr.tenant.as_str() == prepaid.tenant);
    let cdrs: Vec<_> = cdrs.collect();
    let charged: Money = cdrs.iter().filter_map(|(_, cdr)| cdr.price).sum();
    let overrun: Money = cdrs.iter().filter_map(|(_, cdr)| cdr.overrun).sum();
    let (paid, mut findings) = top_ups(history);
    let finals: Vec<_> = history.facts::<BalanceView>("final-balance").collect();
    let mut expected = Funds::settled(paid, charged, overrun);
    // A round of a soak starts with what the previous one has left.
    if let Some((_, opening)) = history.facts::<BalanceView>("opening-balance").next() {
        expected.balance += opening.balance;
        expected.overrun += opening.overrun;
    }
    for (op, last) in finals.iter().filter(|(_, last)| funds(last) != expected) {
        let detail = format!("the top-ups and CDRs leave {expected:?}, but a node has {last:?}");
        findings.push(Finding::new(detail, &[*op]));
    }
    let increment = money(&prepaid.increment);
    findings.extend(overspent(history, increment));
    findings.extend(unexplained_overruns(history, &cdrs, increment));
    let ended = cdrs.iter().filter(|(_, cdr)| cdr.end_reason.is_out_of_money()).count();
    let callers = dialogs(history, UaRole::Caller);
    let attempts = history.facts::<AttemptFact>("attempt").map(|(_, attempt)| attempt.status);
    let statuses = callers.map(|(_, dialog)| dialog.final_status()).chain(attempts);
    let rejected = statuses.filter(|status| *status == Some(402)).count();
    let summary = format!(
        "{paid} paid, {charged} charged, {overrun} overrun; for lack of money {ended} calls were \
         ended and {rejected} rejected"
    );
    if findings.is_empty() && (finals.is_empty() || ended == 0) {
        let summary = format!("{summary}: the limit was not tested");
        return CheckResult { checker: CHECKER.name, verdict: Verdict::Unknown, summary, findings };
    }
    CheckResult::of(CHECKER.name, summary, findings)
}

/// Returns the sum of the top-ups that took effect, as the client sent them.
fn top_ups(history: &History) -> (Money, Vec<Finding>) {
    let mut ledger: Vec<_> = history.facts::<TopUpFact>("ledger").collect();
    let mut paid = Money::ZERO;
    let mut findings = Vec::new();
    for pair in pairs(history, &["top-up"]) {
        let Ok(sent) = pair.invoke.decode::<TopUpFact>() else { continue };
        let is_it = |top_up: &TopUpFact| {
            top_up.key == sent.key && money(&top_up.amount) == money(&sent.amount)
        };
        if let Some(at) = ledger.iter().position(|(_, top_up)| is_it(top_up)) {
            ledger.swap_remove(at);
            paid += money(&sent.amount);
        } else if pair.outcome() == OpType::Ok {
            findings.push(Finding::new(format!("top-up {} is lost", sent.key), &[pair.invoke]));
        }
    }
    let surplus = |(op, top_up): (&HistoryOp, TopUpFact)| {
        Finding::new(format!("top-up {} took effect twice, or was never sent", top_up.key), &[op])
    };
    findings.extend(ledger.into_iter().map(surplus));
    (paid, findings)
}

/// Returns the first sample in which more is spent and promised to calls than the limit allows.
fn overspent(history: &History, increment: Money) -> Option<Finding> {
    let mut samples = history.facts::<BalanceView>("balance").chain(history.facts("final-balance"));
    samples.find_map(|(op, view)| {
        let excess = funds(&view).overspent(Money::ZERO);
        let calls = view.reserving_calls;
        (excess > increment.scaled(calls.into(), 1)).then(|| {
            Finding::new(format!("overspent by {excess} with {calls} active calls"), &[op])
        })
    })
}

fn unexplained_overruns(
    history: &History,
    cdrs: &[(&HistoryOp, CdrView)],
    increment: Money,
) -> Vec<Finding> {
    let recovered = history
        .facts::<Converged>("converged")
        .map(|(op, converged)| (converged.after, ms(op.time)));
    let recovered: BTreeMap<_, _> = recovered.collect();
    let outages: Vec<(u64, u64)> = (history.facts::<Inject>("inject"))
        .filter(|(_, inject)| !KEEPS_QUORUM.contains(&inject.fault.as_str()))
        .map(|(op, inject)| {
            (ms(op.time), recovered.get(&Some(inject.id)).copied().unwrap_or(u64::MAX))
        })
        .collect();
    let calls: BTreeMap<String, (u64, u64)> = dialogs(history, UaRole::Caller)
        .filter_map(|(_, dialog)| {
            Some((dialog.number.clone(), (dialog.events.first()?.at, dialog.events.last()?.at)))
        })
        .collect();
    let is_explained = |number: &str| {
        let overlaps = |(from, to): &(u64, u64)| {
            outages.iter().any(|outage| outage.0 < *to && outage.1 > *from)
        };
        calls.get(number).is_some_and(overlaps)
    };
    let unexplained = |(op, cdr): &(&HistoryOp, CdrView)| {
        let overrun = cdr.overrun?;
        let number = cdr.number();
        let detail = format!("call {number} overran by {overrun} although there was a quorum");
        (overrun > increment && !is_explained(number)).then(|| Finding::new(detail, &[*op]))
    };
    cdrs.iter().filter_map(unexplained).collect()
}

#[cfg(test)]
mod tests {
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn view(balance: &str, reserved: &str, overrun: &str) -> BalanceView {
        BalanceView {
            balance: money(balance),
            reserved: money(reserved),
            overrun: money(overrun),
            reserving_calls: if reserved == "0" { 0 } else { 2 },
            ..BalanceView::default()
        }
    }

    /// Returns a run with one acknowledged top-up of 1, which the ledger has `times`, and one call that
    /// was ended for lack of money.
    fn run(times: usize, fault: &str, price: &str, overrun: Option<&str>) -> HistoryBuilder {
        let top_up = TopUpFact { key: "a".into(), amount: "1".into() };
        let sample = HistoryBuilder::default().cdr("5.0", "103", 1_000).done();
        let (_, cdr) = sample.facts::<CdrView>("cdr").next().unwrap();
        let price = Some(money(price));
        let overrun = overrun.map(money);
        let end_reason = holdline_model::EndReason::BalanceExhausted;
        let history = HistoryBuilder::default()
            .fact("prepaid", &Prepaid { tenant: "t".into(), increment: "0.01".into() })
            .op(OpType::Invoke, 1, "top-up", &top_up)
            .op(OpType::Ok, 1, "top-up", &top_up)
            .inject(1, fault)
            .ledgers("103", 5_000)
            .fact("cdr", &CdrView { price, overrun, end_reason, ..cdr });
        (0..times).fold(history, |history, _| history.fact("ledger", &top_up))
    }

    fn verdict(run: HistoryBuilder, last: &BalanceView) -> Verdict {
        check(&run.fact("final-balance", last).done()).verdict
    }

    #[test]
    fn detects_a_balance_that_is_off_in_the_last_decimal_or_still_reserved() {
        let with = |last| verdict(run(1, "drain", "0.75", None), &last);
        assert_eq!(with(view("0.25", "0", "0")), Verdict::Valid);
        assert_eq!(with(view("0.250000000001", "0", "0")), Verdict::Invalid);
        assert_eq!(with(view("0.25", "0.01", "0")), Verdict::Invalid);
        assert_eq!(
            with(BalanceView { reserving_calls: 1, ..view("0.25", "0", "0") }),
            Verdict::Invalid
        );
    }

    #[test]
    fn detects_a_lost_and_a_repeated_top_up() {
        assert_eq!(verdict(run(0, "drain", "0", None), &view("0", "0", "0")), Verdict::Invalid);
        assert_eq!(verdict(run(2, "drain", "0", None), &view("1", "0", "0")), Verdict::Invalid);
    }

    #[test]
    fn detects_overspending_by_more_than_an_increment_per_call() {
        let with = |reserved| {
            let run = run(1, "drain", "1", None).fact("balance", &view("1", reserved, "0"));
            verdict(run, &view("0", "0", "0"))
        };
        assert_eq!((with("1.02"), with("1.03")), (Verdict::Valid, Verdict::Invalid));
    }

    #[test]
    fn accepts_an_overrun_only_if_it_is_flagged_and_there_was_an_outage() {
        let last = view("-0.5", "0", "0.5");
        assert_eq!(verdict(run(1, "quorum-loss", "1.5", Some("0.5")), &last), Verdict::Valid);
        assert_eq!(verdict(run(1, "kill-leader", "1.5", Some("0.5")), &last), Verdict::Invalid);
        let unflagged = run(1, "quorum-loss", "1.5", None);
        assert_eq!(verdict(unflagged, &view("-0.5", "0", "0")), Verdict::Invalid);
    }
}
