//! A history between sites, arranged by call and by site. Times are in milliseconds since the start
//! of the run.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

use holdline_api::CdrView;
use holdline_cluster_tests::ua::UaRole;

use super::super::ms;
use crate::fact::{CallFact, CdrsSeen, Failover, SiteChange, SiteState};
use crate::history::{EntryRecord, History, OpType, edn, entries};

/// Calls must have moved this long after their site is lost.
pub(super) const MOVE_LIMIT_MS: u64 = 5000;
/// A request that was sent this long before a fault may still have been in progress.
pub(super) const IN_FLIGHT_MS: u64 = 1000;

/// One attempt to place a call, as both parties and the bill saw it.
#[derive(Debug)]
pub struct Call {
    pub fact: CallFact,
    pub caller: EntryRecord,
    /// Every INVITE that reached the callee. A successor cancels a ringing leg and dials again.
    pub callees: Vec<EntryRecord>,
    pub cdrs: Vec<CdrView>,
    /// When a node first listed a CDR for it.
    pub billed_at: Option<u64>,
    /// The number of the caller's first attempt.
    pub first_attempt: String,
}

/// All calls of a run, and what the nemesis did to each site.
#[derive(Debug)]
pub struct Observed {
    pub calls: Vec<Call>,
    changes: Vec<(u64, SiteChange)>,
}

/// Returns the time of a party's first message of the given direction and kind.
fn first(entry: &EntryRecord, sent: bool, kind: &str) -> Option<u64> {
    entry.first(sent, kind).map(ms)
}

impl Call {
    /// Returns the callee's record of the last leg.
    #[must_use]
    pub fn callee(&self) -> Option<&EntryRecord> {
        self.callees.last()
    }

    /// Returns the records of the caller and, if it was reached, the callee.
    pub fn parties(&self) -> impl Iterator<Item = &EntryRecord> {
        [&self.caller].into_iter().chain(self.callee())
    }

    /// Returns when the caller sent its INVITE.
    #[must_use]
    pub fn placed(&self) -> u64 {
        first(&self.caller, true, "INVITE").unwrap_or_default()
    }

    /// Returns the final response to the caller's INVITE, and when it arrived.
    #[must_use]
    pub fn response(&self) -> Option<(u16, u64)> {
        self.caller.events.iter().filter(|event| !event.sent).find_map(|event| {
            let status: u16 = event.kind.strip_suffix(" INVITE")?.parse().ok()?;
            (status >= 200).then_some((status, ms(event.at)))
        })
    }

    /// Returns when the caller received 200.
    #[must_use]
    pub fn connected(&self) -> Option<u64> {
        self.response().filter(|(status, _)| *status == 200).map(|(_, at)| at)
    }

    /// Returns when the first party hung up.
    #[must_use]
    pub fn hung_up(&self) -> Option<u64> {
        self.parties().filter_map(|party| first(party, true, "BYE")).min()
    }

    /// Returns whether the switch ended the call before either party hung up.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        let mut byes = self.parties().filter_map(|party| first(party, false, "BYE"));
        byes.any(|at| self.hung_up().is_none_or(|hung_up| at < hung_up))
    }

    /// Returns how long after the hang-up both parties knew of it.
    #[must_use]
    pub fn bye_delay(&self) -> Option<u64> {
        let knew =
            |party| [true, false].into_iter().filter_map(|sent| first(party, sent, "BYE")).min();
        Some(knew(&self.caller)?.max(knew(self.callee()?)?).saturating_sub(self.hung_up()?))
    }

    /// Returns the callee's legs that were not connected to the caller.
    #[must_use]
    pub fn unconnected_legs(&self) -> &[EntryRecord] {
        let connected = usize::from(self.connected().is_some());
        &self.callees[..self.callees.len().saturating_sub(connected)]
    }

    /// Returns the billed duration.
    #[must_use]
    pub fn billed_ms(&self) -> u64 {
        self.cdrs.iter().map(|cdr| cdr.duration_ms).sum()
    }

    /// Returns the billed duration minus the time from the answer to the first hang-up.
    #[must_use]
    pub fn overbilled_ms(&self) -> Option<i64> {
        let truth = self.hung_up()?.saturating_sub(self.connected()?);
        Some(self.billed_ms().cast_signed() - truth.cast_signed())
    }
}

/// Returns when a callee received the request that ended its leg.
#[must_use]
pub fn released(callee: &EntryRecord) -> Option<u64> {
    // A CANCEL has no effect on a call that was answered.
    first(callee, false, if callee.first(true, "200 INVITE").is_some() { "BYE" } else { "CANCEL" })
}

/// Returns the times at which a party received the ACK for a re-INVITE that it had accepted.
pub(super) fn moves(party: &EntryRecord, role: UaRole) -> Vec<u64> {
    let (mut moves, mut is_accepted) = (Vec::new(), false);
    for event in party.events.iter().filter(|event| !event.retransmission) {
        if event.sent && event.kind == "200 INVITE" {
            is_accepted = true;
        } else if !event.sent && event.kind == "ACK" && std::mem::take(&mut is_accepted) {
            moves.push(ms(event.at));
        }
    }
    // The callee's first ACK is for the initial INVITE.
    moves.into_iter().skip(usize::from(role == UaRole::Callee)).collect()
}

impl Observed {
    /// Arranges a history.
    #[must_use]
    pub fn of(history: &History) -> Self {
        let callers = entries(history, UaRole::Caller).map(|entry| (entry.number.clone(), entry));
        let mut callers: HashMap<_, _> = callers.collect();
        let mut calls = BTreeMap::new();
        for op in history.ops.iter().filter(|op| op.f == "call" && op.ty == OpType::Invoke) {
            let Ok(fact) = edn::from_value::<CallFact>(&op.value) else { continue };
            let Some(caller) = callers.remove(&fact.number) else { continue };
            let (callees, cdrs, first_attempt) = (Vec::new(), Vec::new(), fact.number.clone());
            let call = Call { fact, caller, callees, cdrs, billed_at: None, first_attempt };
            calls.insert(call.fact.number.clone(), call);
        }
        for callee in entries(history, UaRole::Callee) {
            calls.entry(callee.number.clone()).and_modify(|call| call.callees.push(callee));
        }
        for (_, cdr) in history.facts::<CdrView>("cdr") {
            calls.entry(cdr.number().to_owned()).and_modify(|call| call.cdrs.push(cdr));
        }
        for (op, seen) in history.facts::<CdrsSeen>("cdr-seen") {
            for number in seen.numbers {
                calls
                    .entry(number)
                    .and_modify(|it| it.billed_at = it.billed_at.or(Some(ms(op.time))));
            }
        }
        for (_, Failover { first, number }) in history.facts("failover") {
            calls.entry(number).and_modify(|call| call.first_attempt = first);
        }
        let changes = history.facts("site").map(|(op, change)| (ms(op.time), change)).collect();
        Self { calls: calls.into_values().collect(), changes }
    }

    /// Returns each state of a site but `Healthy`, with its period.
    pub fn troubles(&self, site: u64) -> impl Iterator<Item = (SiteState, RangeInclusive<u64>)> {
        let own = self.changes.iter().filter(move |(_, change)| change.node == site);
        let ends = own.clone().skip(1).map(|(at, _)| *at).chain([u64::MAX]);
        let periods = own.zip(ends).map(|((at, change), end)| (change.state, *at..=end));
        periods.filter(|(state, _)| *state != SiteState::Healthy)
    }

    /// Returns whether no fault affected a site during a period.
    #[must_use]
    pub fn is_healthy(&self, site: u64, from: u64, until: u64) -> bool {
        !self.troubles(site).any(|(_, it)| *it.start() <= until && from <= *it.end())
    }

    /// Returns when a site was lost for so long that its calls had to move.
    #[must_use]
    pub fn lost_at(&self, site: u64) -> Option<u64> {
        let is_lost = |(state, period): &(SiteState, RangeInclusive<u64>)| {
            matches!(state, SiteState::Off | SiteState::Isolated)
                && period.end() - period.start() > MOVE_LIMIT_MS
        };
        self.troubles(site).find(is_lost).map(|(_, period)| *period.start())
    }

    /// Returns when each lost site was lost.
    pub fn losses(&self) -> impl Iterator<Item = u64> {
        let sites: BTreeSet<u64> = self.changes.iter().map(|(_, change)| change.node).collect();
        sites.into_iter().filter_map(|site| self.lost_at(site))
    }

    /// Returns how long after the last loss of a site a party's leg had moved. If no site was lost,
    /// it measures from the start of the fault.
    #[must_use]
    pub fn move_delay(&self, party: &EntryRecord, role: UaRole) -> Option<u64> {
        let lost = self.losses().max().or(self.changes.first().map(|(at, _)| *at))?;
        let moves = moves(party, role);
        // A leg that moved before a second loss needs to move again only if it went to that site.
        let at = moves.iter().find(|at| **at >= lost).or(moves.last())?;
        Some(at.saturating_sub(lost))
    }

    /// Returns whether a call was hung up after its site failed, but before it had to have moved.
    #[must_use]
    pub fn is_in_gap(&self, call: &Call) -> bool {
        let is_gap = |at: u64, (state, period): (SiteState, RangeInclusive<u64>)| {
            // An orderly restart leaves no gap.
            !matches!(state, SiteState::Restarting | SiteState::Reconnected)
                && at + IN_FLIGHT_MS >= *period.start()
                && at <= period.start() + MOVE_LIMIT_MS
        };
        // A call that has left a lost site has another gap if its successor is lost too.
        let first = self.lost_at(call.fact.via).unwrap_or(u64::MAX);
        let later = self.losses().filter(|at| *at > first).map(|at| (SiteState::Off, at..=at));
        let is_caught = |at| self.troubles(call.fact.via).chain(later).any(|it| is_gap(at, it));
        call.fact.phase == "gap" || call.hung_up().is_some_and(is_caught)
    }

    /// Returns whether a callee was dialed just before its site was lost, and answered before it was
    /// canceled. Its To tag was never committed, so no other site can send it a BYE. It hangs up when
    /// its 200 times out (`docs/concepts/internals/relocation.md`).
    #[must_use]
    pub fn is_beyond_reach(&self, call: &Call, callee: &EntryRecord) -> bool {
        let (Some(_), Some(dialed), Some(answered)) = (
            self.lost_at(call.fact.via),
            first(callee, false, "INVITE"),
            first(callee, true, "200 INVITE"),
        ) else {
            return false;
        };
        // A caller receives an INVITE only as a re-INVITE, seconds after the loss.
        self.losses().any(|lost| dialed.abs_diff(lost) <= IN_FLIGHT_MS)
            && first(callee, false, "CANCEL").is_none_or(|canceled| canceled >= answered)
    }

    /// Returns the calls whose caller received 200.
    pub fn connected(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(|call| call.connected().is_some())
    }
}
