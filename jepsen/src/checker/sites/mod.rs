//! Checks what callers, callees and the bill saw when a site with a fixed address failed. The limits
//! are those of `docs/concepts/guarantees.md`.

mod observed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use holdline_cluster_tests::ua::UaRole;

use super::{CheckResult, Checker, Finding, ms};
use crate::fact::{Foreign, Ping, Ready, Run, SiteState};
use crate::history::History;
pub use observed::{Call, Observed, released};
use observed::{IN_FLIGHT_MS, MOVE_LIMIT_MS, moves};

/// A BYE must reach the other party within this time, which includes an election.
const BYE_LIMIT_MS: u64 = 5000;
/// A call that a fault interrupts must be ended and billed within this time.
const END_LIMIT_MS: u64 = 10_000;
/// The tolerance of the billed duration.
const BILL_LIMIT_MS: u64 = 3000;
/// An isolated site must respond with 503 within this time.
const REJECT_LIMIT_MS: u64 = 3000;
/// All sites must take new calls this long after a path fails.
const PATH_LIMIT_MS: u64 = 10_000;
/// A running site may be silent for this much longer than it is unreachable.
const SILENCE_LIMIT_MS: u64 = 1000;
/// The most re-INVITEs that a leg may receive: a move and a changed answer for each of three sites.
const REINVITE_LIMIT: usize = 6;

/// The checkers of a run between sites, in report order.
pub const CHECKERS: [Checker; 9] = [
    Checker { name: "moved", about: "both legs leave a lost site within 5 s", check: moved },
    Checker {
        name: "kept",
        about: "no call is dropped, and each BYE reaches the other party",
        check: kept,
    },
    Checker {
        name: "gap",
        about: "a call hung up before it moves is ended and billed within 10 s",
        check: gap,
    },
    Checker {
        name: "ringing",
        about: "a ringing call connects, or its callee is released",
        check: ringing,
    },
    Checker {
        name: "billed",
        about: "each call is placed and billed once, to within 3 s",
        check: billed,
    },
    Checker {
        name: "new-calls",
        about: "healthy sites take every call, and an isolated one responds with 503",
        check: new_calls,
    },
    Checker {
        name: "on-air",
        about: "healthy sites stay ready, and a cut silences a site for at most 1 s longer",
        check: on_air,
    },
    Checker { name: "dialogs", about: "no party sees a protocol violation", check: dialogs },
    Checker { name: "sources", about: "no site sends from another site's address", check: sources },
];

fn finding(call: &Call, detail: &str) -> Finding {
    let fact = &call.fact;
    Finding::new(format!("call {} ({}, site {}): {detail}", fact.number, fact.phase, fact.via), &[])
}

/// Applies a rule to calls. `summary` follows the number of calls that satisfy it.
fn each<'a>(
    name: &'static str,
    calls: impl Iterator<Item = &'a Call>,
    summary: &str,
    rule: impl Fn(&Call) -> Result<(), String>,
) -> CheckResult {
    let results: Vec<_> = calls.map(|call| rule(call).map_err(|it| finding(call, &it))).collect();
    let count = results.len();
    if count == 0 {
        return CheckResult::idle(name, "no such calls");
    }
    let findings: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    CheckResult::of(name, format!("{} of {count} {summary}", count - findings.len()), findings)
}

/// Requires that something happened within a time limit.
fn within(what: &str, delay_ms: Option<u64>, limit_ms: u64) -> Result<(), String> {
    match delay_ms {
        Some(delay) if delay <= limit_ms => Ok(()),
        Some(delay) => Err(format!("{what} only after {delay} ms")),
        None => Err(format!("expected that {what}, but it never happened")),
    }
}

fn moved(history: &History) -> CheckResult {
    let seen = Observed::of(history);
    let is_lost =
        |it: &&Call| it.fact.phase == "established" && seen.lost_at(it.fact.via).is_some();
    each("moved", seen.calls.iter().filter(is_lost), "calls left a lost site within 5 s", |call| {
        within(
            "the caller's leg moved",
            seen.move_delay(&call.caller, UaRole::Caller),
            MOVE_LIMIT_MS,
        )?;
        let callee = call.callee().and_then(|callee| seen.move_delay(callee, UaRole::Callee));
        within("the callee's leg moved", callee, MOVE_LIMIT_MS)
    })
}

fn kept(history: &History) -> CheckResult {
    let seen = Observed::of(history);
    let calls = seen.connected().filter(|call| !seen.is_in_gap(call));
    each("kept", calls, "calls lasted until a BYE, which reached the other party", |call| {
        if call.is_dropped() {
            return Err("the switch ended it".into());
        }
        within("the other party received the BYE", call.bye_delay(), BYE_LIMIT_MS)?;
        let is_confirmed = call.parties().any(|party| party.first(false, "200 BYE").is_some());
        if is_confirmed { Ok(()) } else { Err("its BYE got no 200".into()) }
    })
}

fn gap(history: &History) -> CheckResult {
    let seen = Observed::of(history);
    let calls = seen.connected().filter(|call| seen.is_in_gap(call));
    each("gap", calls, "calls hung up during the gap were ended and billed within 10 s", |call| {
        if call.is_dropped() {
            return Err("the switch ended it".into());
        }
        within("the other party received a BYE", call.bye_delay(), END_LIMIT_MS)?;
        let delay = call.billed_at.zip(call.hung_up()).map(|(at, end)| at.saturating_sub(end));
        within("its CDR was written", delay, END_LIMIT_MS)
    })
}

fn ringing(history: &History) -> CheckResult {
    let seen = Observed::of(history);
    let is_caught =
        |call: &&Call| call.fact.phase == "ringing" || !call.unconnected_legs().is_empty();
    let is_excused =
        |call: &&Call| call.unconnected_legs().iter().any(|leg| seen.is_beyond_reach(call, leg));
    let summary = &format!(
        "ringing calls left no callee hanging, except {} that answered as their site failed",
        seen.calls.iter().filter(is_excused).count()
    );
    each("ringing", seen.calls.iter().filter(is_caught), summary, |call| {
        let failed = seen.troubles(call.fact.via).map(|(_, period)| *period.start()).next();
        let mut legs =
            call.unconnected_legs().iter().filter(|leg| !seen.is_beyond_reach(call, leg));
        legs.try_for_each(|leg| {
            let active = leg.first(false, "INVITE").max(leg.first(true, "200 INVITE")).map(ms);
            let since = active.max(failed).unwrap_or_default();
            within(
                "the callee was released",
                released(leg).map(|at| at.saturating_sub(since)),
                END_LIMIT_MS,
            )
        })
    })
}

fn billed(history: &History) -> CheckResult {
    let seen = Observed::of(history);
    let mut charged = BTreeMap::<&str, usize>::new();
    for call in seen.calls.iter().filter(|call| call.billed_ms() > 0) {
        *charged.entry(&call.first_attempt).or_default() += 1;
    }
    each("billed", seen.calls.iter(), "attempts were billed correctly, and none twice", |call| {
        let cdrs = call.cdrs.len();
        if cdrs > 1 {
            return Err(format!("it has {cdrs} CDRs"));
        }
        if call.callees.len() > 1 && seen.is_healthy(call.fact.via, 0, u64::MAX) {
            return Err(
                "it reached the callee more than once, although its site never failed".into()
            );
        }
        // Two elections outlast a caller's timeout, and it cannot cancel an attempt at a lost site.
        let is_doubled = charged.get(call.first_attempt.as_str()).is_some_and(|count| *count > 1);
        if is_doubled && seen.losses().count() < 2 {
            return Err(format!("several attempts of call {} are billed", call.first_attempt));
        }
        // After a hang-up in the gap, the switch knows only that the call ended between the start
        // of the outage and the failed re-INVITE.
        let limit = if seen.is_in_gap(call) { END_LIMIT_MS } else { BILL_LIMIT_MS };
        match (call.connected(), call.overbilled_ms()) {
            (None, _) if call.billed_ms() > 0 => {
                Err(format!("it never connected, but {} ms are billed", call.billed_ms()))
            }
            (Some(_), _) if cdrs == 0 => Err("it connected, but has no CDR".into()),
            (Some(_), Some(error)) if error.unsigned_abs() > limit => {
                Err(format!("the billed duration is off by {error} ms"))
            }
            _ => Ok(()),
        }
    })
}

/// Returns the status that a site owes to a request that takes from `from` to `until`, if any.
fn owed(seen: &Observed, site: u64, from: u64, until: u64) -> Option<u16> {
    if seen.is_healthy(site, from, until) {
        return Some(200);
    }
    let mut troubles = seen.troubles(site);
    let (state, period) = troubles.find(|(_, it)| it.contains(&from) && it.contains(&until))?;
    match (state, from - period.start()) {
        (SiteState::Isolated, REJECT_LIMIT_MS..) => Some(503),
        (SiteState::PathDown, PATH_LIMIT_MS..) => Some(200),
        _ => None,
    }
}

fn new_calls(history: &History) -> CheckResult {
    let seen = Observed::of(history);
    // A call takes up to two in-flight periods to be answered.
    let owed_to = |it: &Call| owed(&seen, it.fact.via, it.placed(), it.placed() + 2 * IN_FLIGHT_MS);
    let calls = seen.calls.iter().filter(|it| it.fact.phase == "new" && owed_to(it).is_some());
    each(
        "new-calls",
        calls,
        "new calls got 200 from a working site, or 503 from an isolated one",
        |call| {
            let placed = call.placed();
            match (call.response(), owed_to(call)) {
                (Some((200, _)), Some(200)) => Ok(()),
                (Some((503, at)), Some(503)) => {
                    within("503 arrived", Some(at - placed), REJECT_LIMIT_MS)
                }
                (Some((status, _)), _) => Err(format!("placed at {placed} ms, it got {status}")),
                (None, _) => Err(format!("placed at {placed} ms, it got no final response")),
            }
        },
    )
}

/// Returns each period between two responses of a site to OPTIONS.
#[must_use]
pub fn silences(history: &History, site: u64) -> Vec<(u64, u64)> {
    let pings = history.facts::<Ping>("ping").filter(|(_, ping)| ping.node == site);
    // The readiness samples show for how long the sites were observed.
    let samples: Vec<u64> = history.facts::<Ready>("ready").map(|(op, _)| ms(op.time)).collect();
    let mut times: Vec<u64> = pings.map(|(op, _)| ms(op.time)).collect();
    times.extend(samples.first().into_iter().chain(samples.last()));
    times.sort_unstable();
    times.iter().copied().zip(times.iter().copied().skip(1)).collect()
}

fn on_air(history: &History) -> CheckResult {
    let seen = Observed::of(history);
    let (mut findings, mut longest) = (Vec::new(), 0);
    for site in 1..=Run::of(history).unwrap_or_default().nodes {
        for (from, until) in silences(history, site) {
            let excused = seen.troubles(site).map(|(state, it)| match state {
                SiteState::Off | SiteState::Restarting | SiteState::Unreachable => {
                    until.min(*it.end()).saturating_sub(from.max(*it.start()))
                }
                _ => 0,
            });
            let excess = (until - from).saturating_sub(excused.sum());
            longest = longest.max(excess);
            if excess > SILENCE_LIMIT_MS {
                let detail = format!("site {site} was silent from {from} to {until} ms");
                findings.push(Finding::new(detail, &[]));
            }
        }
    }
    let (mut pings, mut reported) = (0, BTreeSet::new());
    for (op, Ping { node, status }) in history.facts("ping") {
        let at = ms(op.time);
        let expected = owed(&seen, node, at.saturating_sub(IN_FLIGHT_MS / 10), at);
        pings += 1;
        if expected.is_some_and(|it| it != status) && reported.insert((node, Some(status))) {
            let detail = format!("site {node} responded to OPTIONS with {status} at {at} ms");
            findings.push(Finding::new(detail, &[op]));
        }
    }
    for (op, Ready { node, is_ready }) in history.facts("ready") {
        let at = ms(op.time);
        let is_healthy = seen.is_healthy(node, at.saturating_sub(IN_FLIGHT_MS), at);
        if !is_ready && is_healthy && reported.insert((node, None)) {
            findings
                .push(Finding::new(format!("healthy site {node} was not ready at {at} ms"), &[op]));
        }
    }
    if pings == 0 {
        return CheckResult::idle("on-air", "no site responded to OPTIONS");
    }
    let summary = format!("no running, reachable site was silent for more than {longest} ms");
    CheckResult::of("on-air", summary, findings)
}

fn dialogs(history: &History) -> CheckResult {
    /// What a party sees if its transaction went to a site that failed. The successor cannot know
    /// whether a callee has answered, so it sends an ACK and a BYE in any case. To the caller, a
    /// callee that is dialed again is a second early dialog. A retransmission from another site has
    /// that site's Via or Contact.
    const INTERRUPTED: [&str; 9] = [
        "misaddressed: ACK",
        "altered",
        "tag-changed",
        "unanswered",
        "does-not-exist",
        "wrong-source",
        "failure-not-acked",
        "unexpected: ACK",
        "unexpected: BYE",
    ];
    let seen = Observed::of(history);
    each("dialogs", seen.calls.iter(), "attempts had no protocol violation", |call| {
        let answered = call.connected().unwrap_or(u64::MAX);
        // The response to a BYE is committed lazily, so a successor may repeat the BYE. A short cut
        // causes a takeover too.
        let is_bye_open = |at: u64| {
            seen.troubles(call.fact.via).any(|(state, period)| {
                matches!(state, SiteState::Off | SiteState::Isolated | SiteState::Unreachable)
                    && (at..=at + 2 * IN_FLIGHT_MS).contains(period.start())
            })
        };
        let is_interrupted = seen.is_in_gap(call)
            || !seen.is_healthy(call.fact.via, call.placed(), answered)
            || call.hung_up().is_some_and(is_bye_open);
        // A second loss interrupts the re-INVITEs of the first.
        let is_interrupted =
            is_interrupted || (seen.losses().count() > 1 && seen.lost_at(call.fact.via).is_some());
        let is_excused =
            |it: &str| is_interrupted && INTERRUPTED.iter().any(|kind| it.starts_with(kind));
        for (party, role) in call.parties().zip([UaRole::Caller, UaRole::Callee]) {
            if seen.is_beyond_reach(call, party) {
                continue;
            }
            if let Some(anomaly) = party.anomalies.iter().find(|it| !is_excused(it)) {
                return Err(format!("{role:?}: {anomaly}"));
            }
            let count = moves(party, role).len();
            if count > REINVITE_LIMIT {
                return Err(format!("{role:?}: {count} re-INVITEs"));
            }
        }
        Ok(())
    })
}

fn sources(history: &History) -> CheckResult {
    let Some((op, Foreign { packets })) = history.facts("foreign").next() else {
        return CheckResult::idle("sources", "the router's counter was not read");
    };
    let summary = format!("the router dropped {packets} packets with a foreign source address");
    let findings = (packets > 0).then(|| Finding::new("a site sent from a foreign address", &[op]));
    CheckResult::of("sources", summary, findings.into_iter().collect())
}
