//! Checks that no media port is freed early, bound at the wrong node, or leaked.

use std::collections::HashMap;

use super::{CheckResult, Checker, Finding};
use crate::fact::{MediaLeg, MediaSockets};
use crate::history::{History, HistoryOp};

pub(super) const CHECKER: Checker = Checker {
    name: "media",
    about: "a media port serves one active call, at the holder of its address, and is then closed",
    check,
};

fn check(history: &History) -> CheckResult {
    let samples: Vec<_> = history.facts::<MediaSockets>("media-sockets").collect();
    let mut legs: Vec<_> = history.facts::<MediaLeg>("media-leg").collect();
    let active: usize = samples.iter().map(|(_, sample)| sample.active.len()).sum();
    let mut findings = Vec::new();
    for (op, sample) in &samples {
        findings.extend(sample.problems().into_iter().map(|detail| Finding::new(detail, &[op])));
    }
    // A call can end before its caller receives the 200.
    legs.retain(|(_, leg)| leg.from <= leg.until);
    legs.sort_by_key(|(_, leg)| leg.from);
    let mut users: HashMap<&str, Vec<&(&HistoryOp, MediaLeg)>> = HashMap::new();
    for entry @ (op, leg) in &legs {
        let earlier = users.entry(&leg.address).or_default();
        earlier.retain(|(_, other)| other.until >= leg.from);
        for (other_op, other) in &*earlier {
            let detail =
                format!("calls {} and {} both use {}", other.number, leg.number, leg.address);
            findings.push(Finding::new(detail, &[other_op, op]));
        }
        earlier.push(entry);
    }
    let has_final = samples.iter().any(|(_, sample)| sample.is_final);
    if findings.is_empty() && (legs.is_empty() || active == 0 || !has_final) {
        return CheckResult::idle(CHECKER.name, "no samples of active and of ended relayed calls");
    }
    let summary = format!("{} legs on {} ports; {active} sockets sampled", legs.len(), users.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;
    use crate::fact::RelaySockets;

    const PORT: &str = "10.0.0.1:20000";

    /// Returns a sample in which the nodes `bound` have bound [`PORT`], which node 1 holds.
    fn sample(is_final: bool, bound: &[u64], sessions: u64) -> MediaSockets {
        let relay = |node| RelaySockets {
            node,
            holds: format!("10.0.0.{node}"),
            bound: bound.contains(&node).then(|| PORT.to_owned()).into_iter().collect(),
            sessions: Some(sessions),
        };
        let active = if is_final { Vec::new() } else { vec![PORT.to_owned()] };
        MediaSockets { is_final, active, relays: vec![relay(1), relay(2)] }
    }

    fn verdict(reused_at: u64, during: &MediaSockets, last: &MediaSockets) -> Verdict {
        let leg = |number: &str, from| MediaLeg {
            number: number.into(),
            address: PORT.into(),
            from,
            until: from + 10,
        };
        let builder = HistoryBuilder::default()
            .fact("media-sockets", during)
            .fact("media-sockets", last)
            .fact("media-leg", &leg("2", reused_at))
            .fact("media-leg", &leg("1", 0));
        check(&builder.done()).verdict
    }

    #[test]
    fn detects_shared_missing_misplaced_and_leaked_ports() {
        let during = sample(false, &[1], 1);
        let last = sample(true, &[], 0);
        assert_eq!(verdict(11, &during, &last), Verdict::Valid);
        assert_eq!(verdict(9, &during, &last), Verdict::Invalid);
        assert_eq!(verdict(11, &sample(false, &[], 1), &last), Verdict::Invalid);
        assert_eq!(verdict(11, &sample(false, &[1, 2], 1), &last), Verdict::Invalid);
        assert_eq!(verdict(11, &during, &sample(true, &[1], 0)), Verdict::Invalid);
        assert_eq!(verdict(11, &during, &sample(true, &[], 1)), Verdict::Invalid);
        let direct = MediaSockets { active: vec!["10.0.0.101:40000".into()], ..during.clone() };
        assert_eq!(verdict(11, &direct, &last), Verdict::Invalid);
        assert_eq!(verdict(11, &during, &during), Verdict::Idle);
    }
}
